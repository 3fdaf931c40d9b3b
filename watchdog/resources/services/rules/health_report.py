"""Puts the vitals of a Redis or MariaDB into words for an operator."""

from typing import Final

from watchdog.conditions import service_alarms
from watchdog.conditions.model import Report
from watchdog.resources.services.rules.health import Health, Verdict
from watchdog.resources.services.rules.state import ServiceState

TEXTS: Final = {
    Health.BUSY: (
        "it is busy with a script",
        "run `SCRIPT KILL` if it is stuck, or kill the server if that is refused",
    ),
    Health.LOADING: ("it is loading its data", "see `INFO persistence` for the progress"),
    Health.TOO_MANY_CLIENTS: (
        "it refuses new clients, because it has too many",
        "set a higher limit, or close idle connections",
    ),
    Health.CANNOT_PERSIST: (
        "it cannot write to its disk",
        "make sure that its data directory is writable and has free space",
    ),
    Health.OUT_OF_MEMORY: ("it has reached `maxmemory`", "set a higher limit, or delete keys"),
    Health.AWAITS_REPLICA: (
        "its writes wait for a replica",
        "run `quorumdog service` to see why none replicates",
    ),
    Health.DEADLOCKED: (
        "its writes wait for a replica, and a deadlock keeps that replica from connecting",
        "see docs/reference/mariadb.md#a-deadlocked-primary",
    ),
    Health.SILENT: ("it does not answer", "check the state of its process with `ps`"),
    Health.DISK_HUNG: ("its disk does not complete writes", "check the storage with `dmesg`"),
}
"""The symptom and its remedy."""
OUTLOOKS: Final = {
    Verdict.PAUSED: "it is kept during the pause",
    Verdict.MOVE_IS_FUTILE: "a failover would not help",
    Verdict.AGENT_DECIDES: "it is kept until its agent times out",
    Verdict.NO_SUCCESSOR: "no replica could take over",
    Verdict.OVERLOADED: "it is kept for up to 5 minutes while it works",
    Verdict.SHARED_STALL: "it is kept for up to 5 minutes while its replicas hang too",
    Verdict.ONLY_COPY: "it is kept, because only its memory has the newest data",
    Verdict.COUNTING: "it is replaced unless it recovers",
    Verdict.KILL: "it is being replaced",
}


def symptom(health: Health) -> str:
    return TEXTS[health][0]


def is_reported(service: ServiceState) -> bool:
    vitals = service.vitals
    return vitals.is_confirmed if service.state == "promoted" else vitals.is_unfit


def alarm(service: ServiceState) -> Report:
    name, (cause, remedy) = service.plan.name, TEXTS[service.vitals.health]
    if service.state != "promoted":
        return service_alarms.UNFIT.report(service=name, symptom=cause, advice=remedy)
    outlook = OUTLOOKS[service.vitals.verdict]
    return service_alarms.NOT_SERVING.report(
        service=name, symptom=cause, outlook=outlook, advice=remedy
    )

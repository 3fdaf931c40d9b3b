"""Faults for two servers and a witness with `synchronous_fallback`."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from harness.safety import expect_safe
from tests.nemesis.faults import MUST, NEVER, SERVER_VOLUMES, Does, Fault, Injection
from tests.nemesis.power_faults import NOTICE_S, power_cut, power_off, power_on
from tests.nemesis.server_faults import FREE, RECOVERY_S, frozen
from tests.nemesis.stale_primary_faults import FAILOVER_S


@contextmanager
def commits_resume(does: Does, it: Injection) -> Iterator[None]:
    with does(it):
        it.testbed.site.wait_commit(FAILOVER_S)
        yield


@contextmanager
def outdated_standby(it: Injection, *, wipes: bool) -> Iterator[None]:
    """The primary commits alone. After a power cut of all nodes, only the other two return."""
    testbed, databases = it.testbed, it.testbed.site.databases
    primary = Injection(testbed, it.leader, (it.leader,), it.hold_s)
    witness = Injection(testbed, it.leader, (testbed.shape.witness,), it.hold_s)

    def is_waiting() -> bool:
        expect_safe(not databases.primaries(), f"the outdated standby {it.victim} was promoted")
        return f"waits for {it.leader}" in json.dumps(testbed.cluster.cluster.status(it.victim))

    with commits_resume(power_cut, it):
        power_off(primary)
        with power_cut(witness):
            if wipes:
                (testbed.home(witness.victim) / "data/guardian.keeper").unlink()
    testbed.wait("the standby waits for the primary", is_waiting, NOTICE_S)
    yield
    is_waiting()
    power_on(primary)


def _fault(name: str, does: Does, moves: tuple[int, int]) -> Fault:
    strikes = name.partition("@")[2]
    return Fault(name, does, strikes, moves, 3.0, RECOVERY_S, kind=SERVER_VOLUMES, nodes=("2w",))


FALLBACK_FAULTS: Final = (
    _fault("long-power-cut@leader", partial(commits_resume, power_cut), MUST),
    _fault("long-power-cut@follower", partial(commits_resume, power_cut), NEVER),
    _fault("long-stop-server@follower", partial(commits_resume, frozen), NEVER),
    _fault("outdated@follower", partial(outdated_standby, wipes=False), FREE),
    _fault("outdated-wiped-witness@follower", partial(outdated_standby, wipes=True), FREE),
)

"""Interprets what systemd reports about a service's unit and its related units. No I/O.

`UnitStatus` is the state of one unit, from `systemctl show`. `UnitFamily` finds the units that make
up a service, and judges their combined state.

A *part* is a unit that systemd both starts and stops with the service's unit, such as
postfix@-.service with postfix.service, or nfs-mountd.service with nfs-server.service. It belongs to
the service, so it is guarded, monitored and killed with it. A *dependency* is started with the unit
but outlives it. Other programs may use it, so it is only monitored. A *sidecar* is a part that a
daemon merely wants, such as an exporter. It is not monitored, so it cannot take the daemon down.
"""

import json
import re
import signal
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final, Literal, NamedTuple

STATUS_PROPERTIES: Final = (
    "Job,Result,InvocationID,NRestarts,RemainAfterExit,AssertResult,AssertTimestampMonotonic,"
    "ConditionResult,ConditionTimestampMonotonic,ExecMainCode,ExecMainStatus,ExecStartPre,"
    "ExecStart,ExecStartPost,InactiveExitTimestampMonotonic,ActiveEnterTimestampMonotonic,"
    "ActiveExitTimestampMonotonic,ExecMainExitTimestampMonotonic"
)
"""What `UnitStatus` needs, besides the unit's name, its states and its main pid."""
UNIT_STATES: Final[dict[str, Literal["running", "stopped"]]] = {
    "active": "running",
    "reloading": "running",
    "refreshing": "running",
    "inactive": "stopped",
    "failed": "stopped",
}
CLD_EXITED: Final = 1
RESULTS: Final = {
    "timeout": "timed out",
    "oom-kill": "was killed for lack of memory (oom-kill)",
    "watchdog": "missed its watchdog timeout",
    "start-limit-hit": "was started too often (start-limit-hit)",
}
LINES_MAX: Final = 12
"""How many of its last log lines can explain the failure of a unit."""
_COMMAND: Final = re.compile(
    r"^ExecStart\w*=\{ path=(\S+) .* ignore_errors=no .* code=(exited|killed|dumped) ; "
    r"status=([1-9]\d*)",
    re.MULTILINE,
)
_is_error: Final = re.compile(
    r"\[(emerg|alert|crit|error)\]|\b(fatal|panic)\b", re.IGNORECASE
).search
_is_filler: Final = re.compile(r"(^\W*failed!|\] Aborting|^\W*)$").search


class UnitStatus(NamedTuple):
    """The state of a unit. Times are microseconds of CLOCK_MONOTONIC; 0 means never."""

    state: str = ""
    """ActiveState; "" if systemd did not answer."""
    has_job: bool = False
    pid: int = 0
    invocation: str = ""
    started_us: int = 0
    auto_restarts: int = 0
    is_stop_requested: bool = False
    """The unit left the active state before its main process exited, so it did not crash."""
    failure: str = ""
    """How the unit failed, such as "was killed by SIGSEGV"; "" if it has not."""
    unit: str = ""
    left_us: int = 0
    """When the unit left the active state; 0 if it has not done so since its last start."""

    @classmethod
    def parse(cls, output: str) -> "UnitStatus":
        shown = unit_properties(output)
        started, entered, left, exited = (
            _number(shown, f"{name}TimestampMonotonic")
            for name in ("InactiveExit", "ActiveEnter", "ActiveExit", "ExecMainExit")
        )
        state, pid = shown.get("ActiveState", ""), _number(shown, "MainPID")
        was_active = 0 < started <= entered <= left
        has_outlived = left < exited or pid != 0 or shown.get("RemainAfterExit") == "yes"
        # Many programs exit with an error code on SIGTERM, or have to be killed after a timeout.
        is_orderly = shown.get("Result") in ("success", "exit-code", "timeout")
        is_down = state in ("deactivating", "inactive", "failed")
        return cls(
            state,
            shown.get("Job", "") not in ("", "0"),
            pid,
            shown.get("InvocationID", ""),
            started,
            _number(shown, "NRestarts"),
            is_down and was_active and has_outlived and is_orderly,
            _failure(shown, output),
            shown.get("Id", ""),
            left if was_active else 0,
        )


def unit_properties(output: str) -> dict[str, str]:
    """Return the properties that `systemctl show` has printed."""
    return dict(line.split("=", 1) for line in output.splitlines() if "=" in line)


def unit_names(value: str) -> list[str]:
    """Split a list of units. Newer versions of systemd quote a name that has an escape."""
    return [name.strip('"').replace("\\\\", "\\") for name in value.split()]


def unit_cgroup(properties: dict[str, str]) -> str:
    """Return the cgroup in which a unit runs, or will run; "" if it has none."""
    if properties.get("ControlGroup") or not properties.get("Slice") or "Id" not in properties:
        return properties.get("ControlGroup", "")
    names = [name for name in properties["Slice"].removesuffix(".slice").split("-") if name]
    slices = ["-".join(names[: depth + 1]) + ".slice" for depth in range(len(names))]
    return "/".join(["", *slices, properties["Id"]])


def useful_line(journal: str, status: UnitStatus) -> str:
    """Return the line that best explains a failed invocation, from `journalctl --output=json`.

    That is the last line that is marked as an error, otherwise the last line; "" if there is none.
    """
    lines = [line for line in _messages(journal, status) if not _is_filler(line)][-LINES_MAX:]
    return next(filter(_is_error, reversed(lines)), lines[-1] if lines else "")


def _messages(journal: str, status: UnitStatus) -> Iterator[str]:
    for row in journal.splitlines():
        try:
            entry = json.loads(row)
            message, at_us = entry["MESSAGE"], int(entry["__MONOTONIC_TIMESTAMP"])
            text = message if isinstance(message, str) else bytes(message).decode(errors="replace")
        except (ValueError, KeyError, TypeError):
            continue
        # journald cannot always find the invocation of a process that has already exited.
        invocation = entry.get("_SYSTEMD_INVOCATION_ID", status.invocation)
        is_ours = status.invocation in ("", invocation) and at_us >= status.started_us
        if is_ours and entry.get("_PID") != "1":
            yield from text.splitlines()


def _failure(shown: dict[str, str], output: str) -> str:
    load, result = shown.get("LoadState", "loaded"), shown.get("Result", "success")
    if load != "loaded":
        return "does not exist" if load == "not-found" else f"cannot be loaded ({load})"
    for check in ("Condition", "Assert"):
        if shown.get(f"{check}Result") == "no" and _number(shown, f"{check}TimestampMonotonic"):
            what = "an assertion" if check == "Assert" else "a condition"
            return f"was not started, because {what} failed"
    if result not in ("exit-code", "signal", "core-dump"):
        return "" if result == "success" else RESULTS.get(result, f"failed ({result})")
    if number := _number(shown, "ExecMainStatus"):
        return _exit(number, is_signal=_number(shown, "ExecMainCode") != CLD_EXITED)
    if found := _COMMAND.search(output):
        return f"failed: {found[1]} {_exit(int(found[3]), is_signal=found[2] != 'exited')}"
    return f"failed ({result})"


def _exit(number: int, *, is_signal: bool) -> str:
    if not is_signal:
        return f"exited with code {number}"
    names = {one.value: one.name for one in signal.Signals}
    return f"was killed by {names.get(number, f'signal {number}')}"


def _number(shown: dict[str, str], name: str) -> int:
    value = shown.get(name, "")
    return int(value) if value.isdecimal() else 0


# --- the units that make up a service

_PROGRAMS: Final = re.compile(r"^Exec(?:Start|Stop)\w*=\{ path=(\S+)", re.MULTILINE)
_START_ARGV: Final = re.compile(r"^ExecStart\w*=.* argv\[\]=(.*) ; ignore_errors=", re.MULTILINE)


class ShownUnit:
    """One unit's section of the output of `systemctl show`."""

    def __init__(self, output: str) -> None:
        self.output = output
        shown = self.properties = unit_properties(output)
        self.status = UnitStatus.parse(output)
        self.name = self.status.unit
        self.cgroup = unit_cgroup(shown)
        self.requires = _names(shown, "Requires", "BindsTo", "Requisite")
        self.starts = _names(shown, "Requires", "BindsTo", "Wants", "Upholds")
        self.stops = _names(shown, "RequiredBy", "BoundBy", "ConsistsOf", "PropagatesStopTo")
        kind, state = shown.get("Type"), self.status.state
        self.is_up = UNIT_STATES.get(state) == "running"
        self.is_down = UNIT_STATES.get(state) == "stopped"
        self.has_failed = state == "failed"
        self.remains = shown.get("RemainAfterExit") == "yes"
        does_nothing = all(path.endswith("/true") for path in _PROGRAMS.findall(output))
        self.is_wrapper = self.name.endswith(".target") or (self.remains and does_nothing)
        self.start_words = " ".join(_START_ARGV.findall(output)).split()
        self.is_task = kind == "oneshot" and not self.remains
        self.is_on_demand = kind == "dbus" or bool(shown.get("TriggeredBy"))
        is_skipped = shown.get("Result") == "exec-condition" or (
            shown.get("ConditionResult") == "no" and shown.get("ConditionTimestampMonotonic") != "0"
        )
        is_absent = shown.get("LoadState", "loaded") != "loaded"
        self.is_idle = state == "inactive" and self.is_on_demand
        self.is_skipped = state == "inactive" and (is_skipped or is_absent)
        exit_code = shown.get("ExecMainCode", "0")
        self.has_known_exit = exit_code != "0" or self.has_failed
        """systemd knows how the unit ended. Otherwise a crash looks like a requested stop."""
        has_returned = exit_code == str(CLD_EXITED) and not self.status.failure
        self.may_be_script = kind in ("simple", "exec", "idle") and has_returned
        self.text = f"{self.name} " + (
            self.status.failure or f"is {state} ({shown.get('SubState')})"
        )


class UnitLinks(NamedTuple):
    """What ties a service's unit to other units, which may be those of other services."""

    unit: str
    owned: frozenset[str]
    """The service's unit and the units that systemd starts and stops with it."""
    required: frozenset[str] = frozenset()
    """The units without which systemd does not start `unit`."""


@dataclass(frozen=True)
class UnitFamily:
    """A service's systemd `unit` with its parts and dependencies; `shown` has their states."""

    unit: str
    shown: Mapping[str, ShownUnit] = field(default_factory=dict)
    foreign: Collection[str] = ()
    """The units that are left to other services."""
    suspects: Collection[str] = ()
    """Units that the commands of `unit` seem to have started. They count as dependencies."""

    @classmethod
    def parse(
        cls, unit: str, output: str, foreign: Collection[str] = (), suspects: Collection[str] = ()
    ) -> "UnitFamily":
        """Read the output of `systemctl show UNIT OTHER...`. `unit` may be an alias."""
        first, *others = map(ShownUnit, output.split("\n\n"))
        unit = first.name or unit
        return cls(unit, {one.name: one for one in others} | {unit: first}, foreign, suspects)

    # --- structure

    @property
    def main(self) -> ShownUnit:
        return self.shown.get(self.unit) or ShownUnit("")

    @cached_property
    def owned(self) -> list[str]:
        """The unit, followed by its parts."""
        stopped = self._reach([self.unit], lambda one: one.stops)
        return self._reach([self.unit], lambda one: one.starts.intersection(stopped))

    @cached_property
    def parts(self) -> list[ShownUnit]:
        return self._known(self.owned[1:])

    @cached_property
    def members(self) -> list[ShownUnit]:
        """The parts and dependencies that are monitored."""
        return self._known(self._watched[1:])

    @property
    def sidecars(self) -> list[str]:
        return [name for name in self.owned if name not in self._watched]

    @cached_property
    def related(self) -> list[str]:
        """The other units to pass to `systemctl show`. Their properties may reveal more units."""
        if self.foreign:
            return replace(self, foreign=()).related
        return self.sidecars + self._watched[1:]

    @cached_property
    def links(self) -> UnitLinks:
        whole = UnitFamily(self.unit, self.shown)
        required = whole._reach([self.unit], lambda one: one.requires)
        return UnitLinks(self.unit, frozenset(whole.owned), frozenset(required[1:]))

    @property
    def cgroups(self) -> list[str]:
        """The cgroups in which the unit and its parts run, or will run."""
        return [one.cgroup for one in self._known(self.owned) if one.cgroup]

    @cached_property
    def _watched(self) -> list[str]:
        def needs(one: ShownUnit) -> Iterable[str]:
            names = one.requires | one.starts if one.is_wrapper else one.requires
            names = names | one.starts.intersection(self.owned if one.remains else ())
            return (name for name in names if name.endswith(".service") or name in self.owned)

        return self._reach([self.unit, *self.suspects], needs)

    @cached_property
    def _essential(self) -> list[str]:
        """The units that must start. Others are optional, but must not die once they run."""

        def needs(one: ShownUnit) -> Iterable[str]:
            return one.requires | one.starts.intersection(self.owned if one.is_wrapper else ())

        return self._reach([self.unit], needs)

    def _reach(self, first: list[str], edges: Callable[[ShownUnit], Iterable[str]]) -> list[str]:
        found = list(dict.fromkeys(first))
        for name in found:  # the list grows during the loop
            if name in self.shown:
                found.extend(sorted(set(edges(self.shown[name])).difference(found, self.foreign)))
        return found

    def _known(self, names: Iterable[str]) -> list[ShownUnit]:
        return [self.shown[name] for name in names if name in self.shown]

    # --- state

    @property
    def pid(self) -> int:
        """The main process of the unit or, if it has none of its own, of a part; 0 if unknown."""
        parts = [one for one in self.parts if self.main.remains and one.name in self._essential]
        pids = (one.status.pid for one in parts if not one.is_task and not one.is_on_demand)
        return self.main.status.pid or next(filter(None, pids), 0)

    @property
    def is_busy(self) -> bool:
        """True while systemd starts or stops a part, which may finish later than the main unit."""
        return any(one.status.has_job and not one.is_task for one in self.parts)

    @property
    def leftover(self) -> ShownUnit | None:
        """A unit that should stop with the main unit but has not stopped; None if all have."""
        return next((one for one in self.parts if not one.is_down), None)

    @property
    def unstarted(self) -> ShownUnit | None:
        """A required unit that is not running although the start has finished; None if all are."""
        needed = (one for one in self.parts if one.name in self._essential)
        return next(filter(_is_missing, needed), self.culprit)

    @cached_property
    def culprit(self) -> ShownUnit | None:
        """The part or dependency because of which the service is down."""
        main, dead = self.main, list(filter(self._is_dead, self.members))
        if not main.is_up:  # BindsTo= makes a crash look like a requested stop of the other unit
            began_us, left_us = main.status.started_us, main.status.left_us
            dead = [x for x in dead if x.has_known_exit and began_us < x.status.left_us <= left_us]
            dead = [x for x in dead if not x.status.is_stop_requested]
        elif not dead and main.remains and not main.status.pid:
            return self._absent_daemon()
        return min(dead, key=lambda x: (x.status.is_stop_requested, x.status.left_us), default=None)

    @cached_property
    def status(self) -> UnitStatus:
        """The status of the whole service: that of a failed related unit, or of the main unit."""
        cause, units = self.culprit or self.main, [self.main, *self.members]
        status = cause.status._replace(auto_restarts=sum(x.status.auto_restarts for x in units))
        if cause.is_up or status.is_stop_requested:
            has_job = status.has_job or self.main.status.has_job or self.is_busy
            status = status._replace(has_job=has_job)
        if not cause.is_up:
            return status
        starts = (one.status.started_us for one in self.parts if one in units and not one.is_task)
        return status._replace(pid=self.pid, started_us=max([status.started_us, *starts]))

    def revived_since(self, earlier: "UnitFamily") -> str:
        """Return a related unit that systemd has restarted (Restart=) since `earlier`; or ""."""
        counts = {one.name: one.status.auto_restarts for one in earlier.members}
        known = (one for one in self.members if one.name in counts)
        return next((x.name for x in known if x.status.auto_restarts > counts[x.name]), "")

    def _is_dead(self, one: ShownUnit) -> bool:
        status = one.status
        if not _is_missing(one):
            return False
        is_essential = one.name in self._essential
        is_intended = status.has_job or (status.is_stop_requested and not one.has_failed)
        if (is_intended or one.may_be_script) and not (is_essential and one.name in self.owned):
            return False
        # An instance that was configured after the start has never run, and has not failed.
        is_attempted = status.has_job or status.state != "inactive"
        has_exited = status.left_us > self.main.status.started_us
        return has_exited or (is_attempted and is_essential)

    def _absent_daemon(self) -> ShownUnit | None:
        """Return a unit to blame if the main unit only groups daemons, and all of them are down.

        systemd still shows such a main unit as active, because it has no process of its own.
        """
        if self.main.is_wrapper and self.main.starts.isdisjoint(self.foreign):
            units = self.parts or self.members
        else:
            units = [one for one in self.parts if not one.is_skipped]
        daemons = [one for one in units if not one.is_task and not one.is_wrapper]
        is_alive = any(one.is_up or one.is_idle or one.status.has_job for one in daemons)
        return None if is_alive else next(iter(daemons), None)


def _is_missing(one: ShownUnit) -> bool:
    return not (one.is_up or one.is_task or one.is_idle or one.is_skipped)


def _names(shown: Mapping[str, str], *properties: str) -> set[str]:
    """Return the units that the `properties` list, except triggers and quorumdog's own units."""
    names = unit_names(" ".join(shown.get(name, "") for name in properties))
    kinds, own = (".service", ".target"), ("quorumdog.", "quorumdog@")
    return {name for name in names if name.endswith(kinds) and not name.startswith(own)}

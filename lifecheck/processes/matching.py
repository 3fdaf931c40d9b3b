"""Matches processes to a check by command line, executable, pidfile or systemd unit.

A process must meet all configured conditions. A check may list several command-line prefixes. Each
is counted separately, because a service needs every kind of its processes. The command line is
compared with a space after each argument, so the prefix `prog -x ` does not match `prog -xy`. This
module does not decide whether a process is alive; its pidfd does.

The processes of a systemd unit are found by its cgroup, trying cgroup v2 before v1.
"""

import os
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from watchdog.system import procfs
from watchdog.timing import clock

CGROUPS_MAX: Final = 20_000
SUFFIXES: Final = (".service", ".scope", ".slice")


def roots() -> list[str]:
    """Return the cgroup mount points, version 2 first."""
    named = [where for where, options in procfs.mounts("cgroup") if "name=systemd" in options]
    return [where for where, _ in procfs.mounts("cgroup2")] + named


def find(unit: str) -> str | None:
    """Return the cgroup directory of a systemd unit, or None if the unit is not running."""
    names = {unit} if unit.endswith(SUFFIXES) else {f"{unit}.service"}
    seen = 0
    for root in roots():
        for directory, below, _ in os.walk(root):
            for name in names.intersection(below):
                path = f"{directory}/{name}"
                if members(path):
                    return path
            seen += 1
            if seen > CGROUPS_MAX:
                return None
    return None


def members(directory: str) -> frozenset[int]:
    """Return the pids in a cgroup and its descendants."""
    found: set[int] = set()
    for count, (inner, _, _) in enumerate(os.walk(directory)):
        if count > CGROUPS_MAX:
            break
        found.update(_procs(inner))
    return frozenset(found)


def _procs(directory: str) -> list[int]:
    return [int(line) for line in procfs.read_all(f"{directory}/cgroup.procs").split()]


SEARCH_AGAIN_MS: Final = 2_000
"""Minimum time between two searches for the cgroup of a systemd unit that is not running."""
COMMAND_SHOWN_MAX: Final = 200
ALIKE_SIZE_MIN: Final = 3
"""Minimum name length for suggesting similar processes; shorter names match too many."""
EMPTY: Final[frozenset[int]] = frozenset()


class ProcessRule(NamedTuple):
    prefixes: tuple[str, ...] = ()
    pidfile: str | None = None
    exe: str | None = None
    unit: str | None = None
    min_count: int = 1
    every_ms: int = 2_000
    """Interval at which to poll for new processes; exits are detected without polling."""

    @classmethod
    def of(cls, options: Mapping[str, Any], every_ms: int = 2_000) -> "ProcessRule":
        return cls(
            prefixes=tuple(options.get("prefixes") or ()),
            pidfile=options.get("pidfile"),
            exe=options.get("exe"),
            unit=options.get("unit"),
            min_count=options.get("min_count", 1),
            every_ms=every_ms,
        )


class ProcessMatch(NamedTuple):
    pid: int
    command: str


class InspectionResult(NamedTuple):
    found: list[ProcessMatch]
    what: str
    """A description of the rule's criteria."""
    error: str
    """Why some processes could not be examined; "" if all could."""


class MatchTarget(NamedTuple):
    """One pattern whose matching processes are counted together.

    A probe has one pattern for each of its command-line prefixes, or a single pattern if it has no
    prefix. `rule` is the index of the probe.
    """

    rule: int
    what: str
    prefix: bytes


class Matcher:
    def __init__(self, rules: Sequence[ProcessRule]) -> None:
        self._rules = tuple(rules)
        self.targets = tuple(
            MatchTarget(index, _describe(rule, prefix), os.fsencode(prefix))
            for index, rule in enumerate(self._rules)
            for prefix in (rule.prefixes or ("",))
        )
        self._reads_commands = any(rule.prefixes for rule in self._rules)
        self._heads = tuple(target.prefix for target in self.targets)
        self._programs = [os.path.realpath(rule.exe) if rule.exe else "" for rule in self._rules]
        self._listed: dict[int, frozenset[int]] = {
            index: EMPTY
            for index, rule in enumerate(self._rules)
            if rule.pidfile is not None or rule.unit is not None
        }
        self.has_lists = bool(self._listed)
        """True if some rule takes its pids from a pidfile or a systemd unit."""
        self.has_only_lists = len(self._listed) == len(self._rules) and not any(
            rule.prefixes or rule.exe for rule in self._rules
        )
        """True if pidfiles and units alone decide what matches, so no search is needed."""
        self._cgroup_dirs: dict[int, str] = {}
        self._searched_ms: dict[int, int] = {}
        self._errors: dict[int, str] = {}
        self._forbidden: set[int] = set()
        self._forbidden_before = 0
        self._own = os.getpid()

    def named(self, index: int) -> frozenset[int]:
        """Return the pids last read from the pidfile and systemd unit of process probe `index`."""
        return self._listed.get(index, EMPTY)

    def all_named(self) -> frozenset[int]:
        return EMPTY.union(*self._listed.values())

    def refresh(self) -> set[int]:
        """Reread pidfiles and cgroups; return the pids that were added or removed."""
        touched: set[int] = set()
        for index, before in list(self._listed.items()):
            now = self._list(index)
            self._listed[index] = now
            touched |= before ^ now
        return touched

    def find(self, pid: int) -> frozenset[int]:
        """Return the indexes of the process patterns that `pid` matches. Thread-safe."""
        if pid == self._own:
            return EMPTY
        line = procfs.command(pid) if self._reads_commands else b""
        if not line.startswith(self._heads):
            return EMPTY
        program: str | None = None
        found = []
        for number, target in enumerate(self.targets):
            if not line.startswith(target.prefix):
                continue
            if pid not in self._listed.get(target.rule, (pid,)):
                continue
            if wanted := self._programs[target.rule]:
                program = self._program(pid) if program is None else program
                if program != wanted:
                    continue
            found.append(number)
        return frozenset(found)

    def begin_scan(self) -> None:
        """Reset the count of processes whose /proc/PID/exe is unreadable, for a new scan."""
        self._forbidden_before = len(self._forbidden)
        self._forbidden = set()

    def error(self, index: int) -> str:
        """Return why process probe `index` cannot examine some processes; "" if it can."""
        forbidden = max(len(self._forbidden), self._forbidden_before)
        if self._rules[index].exe is not None and forbidden:
            return (
                f"the programs of {forbidden} processes of other users cannot be read: use"
                " process= or pidfile= instead of exe="
            )
        return self._errors.get(index, "")

    def _program(self, pid: int) -> str:
        path = procfs.exe(pid)
        if path is None:
            self._forbidden.add(pid)
        return path or ""

    def _list(self, index: int) -> frozenset[int]:
        rule = self._rules[index]
        self._errors.pop(index, None)
        groups = []
        if rule.pidfile is not None:
            groups.append(self._from_pidfile(index, rule.pidfile))
        if rule.unit is not None:
            groups.append(self._from_unit(index, rule.unit))
        return groups[0].intersection(*groups)

    def _from_pidfile(self, index: int, path: str) -> frozenset[int]:
        try:
            with open(path, "rb", buffering=0) as file:
                words = file.read(64).split()
            number = int(words[0]) if words else 0
        except (OSError, ValueError) as error:
            why = error.strerror if isinstance(error, OSError) else "does not begin with a number"
            self._errors[index] = f"pidfile {path}: {why}"
            return EMPTY
        if number < 1:
            self._errors[index] = f"pidfile {path}: has no process number"
            return EMPTY
        return frozenset({number})

    def _from_unit(self, index: int, unit: str) -> frozenset[int]:
        found = members(self._cgroup_dirs[index]) if index in self._cgroup_dirs else EMPTY
        if found:
            return found
        now_ms = clock.now_ms()
        if now_ms - self._searched_ms.get(index, -SEARCH_AGAIN_MS) >= SEARCH_AGAIN_MS:
            self._searched_ms[index] = now_ms
            if folder := find(unit):
                self._cgroup_dirs[index] = folder
                return members(folder)
        self._errors[index] = f"unit {unit}: no control group with processes has this name"
        return EMPTY


def _describe(rule: ProcessRule, prefix: str) -> str:
    words = [f"command line `{prefix}`"] if prefix else []
    names = {"exe": rule.exe, "pidfile": rule.pidfile, "unit": rule.unit}
    words += [f"{name} {value}" for name, value in names.items() if value]
    return " and ".join(words)


def scan_once(rule: ProcessRule) -> InspectionResult:
    """List the processes that match `rule`, which may have at most one command-line prefix."""
    assert len(rule.prefixes) <= 1, "each prefix is counted by itself"
    matcher = Matcher([rule])
    matcher.refresh()
    found = [
        ProcessMatch(pid, _command_line(pid))
        for pid in sorted(procfs.pids())
        if matcher.find(pid) and not has_exited(pid)
    ]
    error = matcher.error(0)
    if not found and not error and rule.pidfile is not None:
        error = _other_than_named(rule.pidfile, matcher.named(0))
    return InspectionResult(found, matcher.targets[0].what, error)


def _other_than_named(pidfile: str, named: frozenset[int]) -> str:
    """Explain why the process named in `pidfile` does not match: it has exited, or is another.

    `named` contains the pid from that file. Return "" if it is empty.
    """
    pid = next(iter(named), 0)
    if not pid:
        return ""
    if has_exited(pid):
        return f"pidfile {pidfile}: there is no process {pid}"
    return f"pidfile {pidfile}: process {pid} is `{_command_line(pid)}`"


def alike(prefix: str) -> tuple[str, list[ProcessMatch]]:
    """Return the program name in `prefix`, and all processes whose command line contains it.

    quorumdog's own commands are excluded, as their arguments often include that name.
    """
    words = re.sub(r"[^\w./@:-]", "", prefix.strip("/ ").split(" ", 1)[0]).strip(".:").split("/")
    name = words[-1].lower()
    if len(name) < ALIKE_SIZE_MIN:
        return name, []
    lines = ((pid, _command_line(pid)) for pid in sorted(procfs.pids()) if pid != os.getpid())
    return name, [
        ProcessMatch(*m) for m in lines if name in m[1].lower() and "quorumdog" not in m[1]
    ]


def _command_line(pid: int) -> str:
    return procfs.command(pid).decode(errors="replace").strip()[:COMMAND_SHOWN_MAX]


def has_exited(pid: int) -> bool:
    """Return whether `pid` no longer exists or is an unreaped zombie."""
    found = procfs.stat(pid)
    return found is None or (found.state in "ZX" and found.threads < 2)

"""Asks the kernel what the daemon would be permitted to do, and whether that would be audited.

The daemon needs privileges to manage addresses, raise its priority and reset the machine.

A scheduling class is tested by switching to it and back, because the permission depends on limits,
capabilities and control groups together (sched(7), capabilities(7)). A hardware watchdog is not
opened, because that would start it.

The audit log may record every renewal of the nftables VIP filter. Root can query the kernel's audit
status and its exclusion rules (linux/audit.h). Other users can only see whether `auditd` is
running.
"""

import errno
import os
import pwd
import shlex
import shutil
import socket
import stat
import struct
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.config.derived import timing_of
from watchdog.config.errors import OptionProblem
from watchdog.config.schema import Config
from watchdog.config.timing import in_ms
from watchdog.system import bounded, lazy_imports, netlink

CAP_NET_ADMIN: Final = 12
CAP_NET_RAW: Final = 13
SYSRQ_TRIGGER: Final = "/proc/sysrq-trigger"
RR_PRIORITY: Final = 10
"""The SCHED_RR priority of the daemon's privileged process; the node process gets one less."""
NICE: Final = -20
ORDER: Final = ("rt", "nice", "normal")
SUDO_PATH: Final = "/usr/sbin:/usr/bin:/sbin:/bin"
"""What sudo searches everywhere (`secure_path` in sudoers(5)). RHEL omits /usr/local."""


def has_capability(number: int) -> bool:
    for line in Path("/proc/self/status").read_text(encoding="ascii", errors="replace").split("\n"):
        if line.startswith("CapEff:"):
            return bool(int(line.split()[1], 16) >> number & 1)
    return False


def unreadable(user: str, paths: Iterable[str]) -> str:
    """Return the first path that the user cannot read, or "". Switches to that user for the test.

    The caller must be root. Raises KeyError if there is no such user.
    """
    entry = pwd.getpwnam(user)
    group = os.getegid()
    os.setegid(entry.pw_gid)
    os.seteuid(entry.pw_uid)
    try:
        return next((p for p in paths if not os.access(p, os.R_OK, effective_ids=True)), "")
    finally:
        os.seteuid(0)
        os.setegid(group)


def become(user: str) -> None:
    """Switch user permanently. Raises KeyError for an unknown user, OSError if not permitted."""
    entry = pwd.getpwnam(user)
    if entry.pw_uid == os.geteuid():
        return
    lazy_imports.resolve()
    os.initgroups(user, entry.pw_gid)
    os.setgid(entry.pw_gid)
    os.setuid(entry.pw_uid)


def scheduling_refusal(kind: str) -> str | None:
    """Return why this process may not use the scheduling class; None if it may."""
    try:
        if kind == "rt":
            _try_rt()
        elif kind == "nice":
            _try_nice()
    except OSError as error:
        return f"kernel error: {(error.strerror or str(error)).lower()}"
    return None


def _try_rt() -> None:
    policy, parameter = os.sched_getscheduler(0), os.sched_getparam(0)
    os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(RR_PRIORITY))
    os.sched_setscheduler(0, policy, parameter)


def _try_nice() -> None:
    before = os.getpriority(os.PRIO_PROCESS, 0)
    os.setpriority(os.PRIO_PROCESS, 0, NICE)
    os.setpriority(os.PRIO_PROCESS, 0, before)


def best_scheduling() -> str:
    """Return the best scheduling class that this process may use; `normal` is always allowed."""
    return next(kind for kind in ORDER if scheduling_refusal(kind) is None)


def scheduling_problem(config: Config) -> OptionProblem | None:
    """Report if this process may not use the configured scheduling class."""
    kind = config.cluster.scheduling
    refusal = scheduling_refusal(kind)
    if refusal is None:
        return None
    remedy = "run it as root or with CAP_SYS_NICE (systemd: LimitRTPRIO=20, LimitNICE=-20)"
    if kind == "rt" and best_scheduling() == "nice":
        remedy += "; on a kernel with CONFIG_RT_GROUP_SCHED, its cgroup also needs real-time budget"
    return OptionProblem(
        ("cluster", "scheduling"),
        f'scheduling = "{kind}" is not permitted to this process ({refusal})',
        "the timing of all nodes assumes the scheduling latency of this class",
        f'{remedy}, or write scheduling = "{best_scheduling()}" on all nodes',
    )


def vip_problem(config: Config, node: str | None) -> OptionProblem | None:
    if not config.vip or config.is_witness(node):
        return None
    if has_capability(CAP_NET_ADMIN) and has_capability(CAP_NET_RAW):
        return None
    name = next(iter(config.vip))
    return OptionProblem(
        ("vip", name),
        f"[vip.{name}] needs permission to add addresses, which this process does not have",
        "adding an address takes CAP_NET_ADMIN, announcing it takes CAP_NET_RAW",
        "run it as root or with both capabilities, or remove [vip] and let hooks move the address",
    )


def reset_problems(config: Config, trigger: str = SYSRQ_TRIGGER) -> Iterator[OptionProblem]:
    """Report a configured hardware watchdog or sysrq trigger that this process cannot use."""
    device = config.cluster.watchdog_device
    error = _device_error(device) if device else ""
    if error:
        yield OptionProblem(
            ("cluster", "watchdog_device"),
            f"{device} {error}",
            "this node would refuse to start",
            "load the driver of the machine's watchdog; `wdctl` lists the devices",
        )
    if config.cluster.self_fence == "sysrq" and not os.access(trigger, os.W_OK):
        yield OptionProblem(
            ("cluster", "self_fence"),
            f"{trigger} is missing or not writable by this process",
            "this node would refuse to start",
            'run it as root, not in a container; or write self_fence = "watchdog" or "off"',
        )


def _device_error(path: str) -> str:
    try:
        mode = Path(path).stat().st_mode
    except OSError as error:
        return f"cannot be used: {(error.strerror or str(error)).lower()}"
    if not stat.S_ISCHR(mode):
        return "is not a device"
    return "" if os.access(path, os.W_OK) else "is not writable by this process"


def as_root(argv: list[str] | None = None) -> str:
    """Return the current command line with `sudo` in front, or "as root:" if sudo is missing.

    The result can be pasted into a shell. `sudo` searches only its own `secure_path`, so a program
    installed elsewhere, such as in a virtual environment, is given with its full path.
    """
    program, *words = argv or sys.argv
    name = Path(program).name
    if shutil.which(name, path=SUDO_PATH) is None:
        name = str(Path(shutil.which(program) or program).absolute())
    typed = shlex.join([name, *words])
    return f"sudo {typed}" if shutil.which("sudo") else f"as root: {typed}"


# --- the audit log

NETLINK_AUDIT: Final = 9
GET: Final = 1000
LIST_RULES: Final = 1013
NETFILTER_CFG: Final = 1325
"""Type of the record that the kernel writes for each table of an nftables transaction."""
EXCLUDE_LIST: Final = 5
MESSAGE_TYPE: Final = 12
IS_EQUAL: Final = 0x40000000
FIELDS_MAX: Final = 64
BYTES_PER_RENEWAL: Final = 1150
"""Bytes that auditd 3.0 logs for each lease renewal, which updates three nftables tables."""
TIMEOUT_S: Final = 1.0
_STATUS: Final = struct.Struct("=II")
_RULE: Final = struct.Struct(f"=III64I{FIELDS_MAX}I{FIELDS_MAX}I{FIELDS_MAX}I")


class AuditRule(NamedTuple):
    """One kernel audit rule: its filter list, and its conditions as (field, operator, value)."""

    kernel_list: int
    conditions: tuple[tuple[int, int, int], ...]

    @property
    def excludes_gate(self) -> bool:
        """True if this audit rule keeps at least some nftables changes out of the audit log."""
        wanted = (MESSAGE_TYPE, IS_EQUAL, NETFILTER_CFG)
        return self.kernel_list == EXCLUDE_LIST and wanted in self.conditions


def rule_of(body: bytes) -> AuditRule:
    kernel_list, _, count, *words = _RULE.unpack_from(body)
    fields, values, operators = (
        words[FIELDS_MAX * part : FIELDS_MAX * part + min(count, FIELDS_MAX)] for part in (1, 2, 3)
    )
    return AuditRule(kernel_list, tuple(zip(fields, operators, values, strict=True)))


def is_recorded() -> bool:
    """True if changes of nf_tables are written to the audit log, as far as this user can see."""
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_AUDIT) as kernel:
            return records(kernel)
    except OSError as error:
        return error.errno in {errno.EPERM, errno.ECONNREFUSED} and _has_daemon()


def records(kernel: socket.socket) -> bool:
    """Ask the kernel whether auditing is on and includes nftables changes. Raises OSError."""
    kernel.settimeout(TIMEOUT_S)
    return _is_on(kernel) and not any(rule.excludes_gate for rule in _rules(kernel))


def _is_on(kernel: socket.socket) -> bool:
    kernel.send(netlink.request(GET, 0, 1, b""))
    for message in netlink.messages(kernel.recv(netlink.RECEIVE_SIZE)):
        if message.kind == netlink.NLMSG_ERROR:
            raise OSError(netlink.error_of(message.body), "audit: refused")
        if message.kind == GET:
            return bool(_STATUS.unpack_from(message.body)[1])
    return False


def _rules(kernel: socket.socket) -> Iterator[AuditRule]:
    kernel.send(netlink.request(LIST_RULES, 0, 2, b""))
    while True:
        for message in netlink.messages(kernel.recv(netlink.RECEIVE_SIZE)):
            if message.kind != LIST_RULES:
                return
            yield rule_of(message.body)


def _has_daemon() -> bool:
    for directory in Path("/proc").iterdir():
        with suppress(OSError):  # not a process, or it has exited
            if bounded.read_bytes(directory / "comm") == b"auditd\n":
                return True
    return False


def audit_problem(config: Config) -> OptionProblem:
    beacon_ms = in_ms(timing_of(config.cluster, config.hooks, config.timing))["beacon"]
    a_day = 86_400_000 / beacon_ms * BYTES_PER_RENEWAL / 1e9
    program = os.path.realpath(sys.executable)
    rule = f"-a always,exclude -F msgtype=NETFILTER_CFG -F auid=unset -F exe={program}"
    return OptionProblem(
        ("cluster", "gate"),
        "this machine is audited: while it is coordinator, its audit "
        f"log grows by {a_day:.1f} GB a day",
        "each renewal of the kernel gate is recorded, and pushes older records out",
        f"`auditctl {rule}`, and the same line in /etc/audit/rules.d (docs/operations.md)",
    )

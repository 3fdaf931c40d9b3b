"""Detects whether the kernel audit log records every renewal of the nftables VIP filter.

Root can query the kernel's audit status and its exclusion rules. Other users can only see whether
`auditd` is running. See linux/audit.h.
"""

import errno
import os
import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.config.derived import timing_of
from watchdog.config.errors import OptionProblem
from watchdog.config.schema import Config
from watchdog.config.timing import in_ms
from watchdog.system import netlink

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
            if (directory / "comm").read_bytes() == b"auditd\n":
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

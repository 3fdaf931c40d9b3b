"""Opens privileged sockets and perf events, then execs the health-check process.

This is a separate process because tracing and netlink calls may block, which the guardian cannot
afford. It has the guardian's privileges and reads only the validated configuration. If something
cannot be opened, that is logged, and the health checks detect exits later or cannot ping.
"""

import contextlib
import ctypes
import errno
import os
import socket
import struct
import sys
from collections.abc import Callable
from typing import Final

from watchdog.guardian.log import GuardianLog
from watchdog.plan.model import PLAN_SIZE_MAX, LifecheckPlan, parse_plan
from watchdog.system import libc
from watchdog.system.netlink import NLMSG_DONE

PLAN_FD: Final = 3
KEY_OPTION: Final = "--key-fd"

NETLINK_CONNECTOR: Final = 11
CN_IDX_PROC: Final = 1
"""Index of the process connector, which is also its multicast group."""
PROC_CN_MCAST_LISTEN: Final = 1
PROC_EVENTS: Final = 0x2 | 0x200 | 0x20000000 | 0x40000000
"""The process connector events to subscribe to: exec, comm, non-zero exit and coredump."""
SO_RCVBUFFORCE: Final = 33
QUEUE_SIZE: Final = 4 << 20

SYS_FSOPEN: Final = 430
SYS_FSCONFIG: Final = 431
SYS_FSMOUNT: Final = 432
FLAG_CLOEXEC: Final = 1
FSCONFIG_CMD_CREATE: Final = 6
TRACEFS: Final = ("/sys/kernel/tracing", "/sys/kernel/debug/tracing")
EXIT_EVENT: Final = "events/sched/sched_process_exit"
SYS_PERF_EVENT_OPEN: Final = {"x86_64": 298, "aarch64": 241}
PERF_TYPE_TRACEPOINT: Final = 2
PERF_ATTRIBUTES_SIZE: Final = 112
PERF_SAMPLE_TID: Final = 2
PERF_FLAG_FD_CLOEXEC: Final = 8
PERF_EVENT_IOC_SET_FILTER: Final = 0x40082406
CPUS_MAX: Final = 1024


def main(argv: list[str]) -> int:
    """Open the privileged descriptors for the checks, then exec `argv`. Return only on error."""
    node = parse_plan(os.pread(PLAN_FD, PLAN_SIZE_MAX, 0)).node
    log = GuardianLog(sys.stderr.fileno(), is_json=node.log_json, node=node.name)
    parts = [*_without_key(argv), *_arguments(node.lifecheck, log)]
    try:
        os.execv(parts[0], parts)
    except OSError as error:
        log.warning("helper_not_started", helper="lifecheck", why=f"{parts[0]}: {error.strerror}")
    return 1


def _without_key(argv: list[str]) -> list[str]:
    """Return `argv` without the `--key-fd N` of older guardians, and close that descriptor."""
    if KEY_OPTION not in argv:
        return argv
    place = argv.index(KEY_OPTION)
    os.close(int(argv[place + 1]))
    return argv[:place] + argv[place + 2 :]


def open_all(lifecheck: LifecheckPlan, log: GuardianLog) -> list[tuple[str, list[int]]]:
    """Open the descriptors that the health checks need, grouped by command-line option."""
    kinds = {probe.kind for check in lifecheck.checks for probe in check.probes}
    wanted = set(lifecheck.accelerators) if "process" in kinds else set[str]()
    opened: list[tuple[str, list[int]]] = []
    if "ping" in kinds:
        opened += [
            ("--icmp-fd", _try("icmp", lambda: [open_icmp(socket.AF_INET)], log)),
            ("--icmp6-fd", _try("icmp6", lambda: [open_icmp(socket.AF_INET6)], log)),
        ]
    if "process_connector" in wanted:
        found = _try("process_connector", lambda: [open_process_connector()], log)
        opened.append(("--connector-fd", found))
    if "exit_tracepoint" in wanted:
        opened.append(("--perf-fds", _try("exit_tracepoint", open_exit_tracepoint, log)))
    return opened


def _arguments(lifecheck: LifecheckPlan, log: GuardianLog) -> list[str]:
    opened = open_all(lifecheck, log)
    for fd in (fd for _, fds in opened for fd in fds):
        os.set_inheritable(fd, True)
    pairs = ((name, ",".join(map(str, fds))) for name, fds in opened if fds)
    return [word for pair in pairs for word in pair]


def _try(what: str, opening: Callable[[], list[int]], log: GuardianLog) -> list[int]:
    try:
        return opening()
    except OSError as error:
        log.info("not_available", what=what, why=error.strerror or str(error))
        return []


def open_icmp(family: socket.AddressFamily) -> int:
    is_6 = family == socket.AF_INET6
    protocol = socket.IPPROTO_ICMPV6 if is_6 else socket.IPPROTO_ICMP
    flags = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
    return socket.socket(family, flags, protocol).detach()


def open_process_connector() -> int:
    """Open a netlink socket that reports each exec (initial namespace only). Raises OSError."""
    flags = socket.SOCK_DGRAM | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
    connector = socket.socket(socket.AF_NETLINK, flags, NETLINK_CONNECTOR)
    try:
        connector.bind((0, CN_IDX_PROC))
        with contextlib.suppress(PermissionError):
            connector.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, QUEUE_SIZE)
        # The variant with an event mask needs Linux 6.6; older kernels accept the one without.
        for parts in ((PROC_CN_MCAST_LISTEN,), (PROC_CN_MCAST_LISTEN, PROC_EVENTS)):
            body = struct.pack(f"={len(parts)}I", *parts)
            message = struct.pack("=IIIIHH", CN_IDX_PROC, 1, 0, 0, len(body), 0) + body
            connector.send(struct.pack("=IHHII", 16 + len(message), NLMSG_DONE, 0, 0, 0) + message)
    except OSError:
        connector.close()
        raise
    return connector.detach()


def open_exit_tracepoint() -> list[int]:
    """Open one perf event per CPU that reports process exits. Raises OSError."""
    call = SYS_PERF_EVENT_OPEN.get(os.uname().machine)
    if call is None:
        raise OSError(errno.ENOSYS, "not supported on this CPU architecture")
    attributes = _exit_attributes()
    fds: list[int] = []
    try:
        for cpu in range(min(os.cpu_count() or 1, CPUS_MAX)):
            buffer = ctypes.create_string_buffer(attributes, PERF_ATTRIBUTES_SIZE)
            fds.append(libc.syscall(call, buffer, -1, cpu, -1, PERF_FLAG_FD_CLOEXEC))
            libc.ioctl(fds[-1], PERF_EVENT_IOC_SET_FILTER, ctypes.c_char_p(b"group_dead==1"))
    except OSError:
        for fd in fds:
            os.close(fd)
        raise
    return fds


def _exit_attributes() -> bytes:
    """Return a perf_event_attr that samples the pid and wakes the reader at every exit."""
    directory = _exit_event_directory()
    try:
        number, fields = int(_read(directory, "id")), _read(directory, "format")
    finally:
        os.close(directory)
    if b"group_dead" not in fields:
        raise OSError(errno.ENOTSUP, "this kernel's sched_process_exit comes too late to help")
    head = (PERF_TYPE_TRACEPOINT, PERF_ATTRIBUTES_SIZE, number, 1, PERF_SAMPLE_TID, 0, 0, 1, 0)
    return struct.pack("=IIQQQQQII", *head).ljust(PERF_ATTRIBUTES_SIZE, b"\0")


def _exit_event_directory() -> int:
    for root in TRACEFS:
        with contextlib.suppress(OSError):
            return os.open(f"{root}/{EXIT_EVENT}", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    # tracefs is not mounted. Create a detached mount, which disappears with its descriptor.
    files = libc.syscall(SYS_FSOPEN, b"tracefs", FLAG_CLOEXEC)
    try:
        libc.syscall(SYS_FSCONFIG, files, FSCONFIG_CMD_CREATE, None, None, 0)
        mount = libc.syscall(SYS_FSMOUNT, files, FLAG_CLOEXEC, 0)
    finally:
        os.close(files)
    try:
        return os.open(EXIT_EVENT, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC, dir_fd=mount)
    finally:
        os.close(mount)


def _read(directory: int, name: str) -> bytes:
    fd = os.open(name, os.O_RDONLY | os.O_CLOEXEC, dir_fd=directory)
    try:
        return os.read(fd, 8192)
    finally:
        os.close(fd)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

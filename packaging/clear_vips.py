"""Removes the VIPs, the primary, the services and the kernel gate after the daemon has exited.

A daemon that is not running must hold none of them. A clean stop has already removed them; this
script covers a guardian that was killed. The gate is removed last, and only if nothing else is
left, because until then it blocks the traffic of the VIPs and the primary.

Only `data_dir` and the addresses in [vip] and [nodes] are read, so an otherwise invalid
configuration still works. VIPs that were deleted from the file since the last reload are found in
the guardian's stored list. Removing the configured VIPs needs only `ip`. Other addresses are
preserved: a node address listed in [vip] by mistake, and secondary addresses that the kernel would
delete along with a primary one.
"""

import contextlib
import ipaddress
import socket
import struct
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator
from pathlib import Path

DEFAULT_DATA_DIR = "/var/lib/quorumdog"
DEFAULT_FILE = "/etc/quorumdog/quorumdog.conf"
SECONDS_MAX = 5
RTM_SETLINK = 19
NLM_F_REQUEST_ACK = 0x5
IFLA_AF_SPEC = 26
IFLA_INET_CONF = 1
PROMOTE_SECONDARIES = 20
DUMPS_MAX = 3
SERVER_POLLS_MAX = 1000
SERVER_PAUSE_S = 0.01
"""The kernel needs about 80 ms per GiB of shared memory to reclaim a killed server."""
UTF16_MARKS = (b"\xff\xfe", b"\xfe\xff")
"""Byte order marks of UTF-16, as written by Windows editors. The daemon accepts such files too."""


def log(text: str) -> None:
    """Write a line to the unit's journal."""
    print(f"clear_vips: {text}", file=sys.stderr)


def read(file: str) -> dict[str, object]:
    """Parse the configuration file. Raises ValueError if it is not TOML."""
    raw = Path(file).read_bytes()
    encoding = "utf-16" if raw.startswith(UTF16_MARKS) else "utf-8-sig"
    return tomllib.loads(raw.decode(encoding))


def addresses(config: dict[str, object], kind: str) -> Iterator[str]:
    """Yield the addresses in all tables of one kind, without prefix. Report invalid ones."""
    tables = config.get(kind, {})
    for table in tables.values() if isinstance(tables, dict) else ():
        if isinstance(table, dict) and "address" in table:
            text = str(table["address"]).partition("/")[0]
            try:
                yield ipaddress.ip_address(text).compressed
            except ValueError:
                log(f"{text!r} in [{kind}] is no address; it was not looked for")


def vips(config: dict[str, object]) -> Iterator[str]:
    """Yield each VIP once, but never a node's own address."""
    own = set(addresses(config, "nodes"))
    for address in dict.fromkeys(addresses(config, "vip")):
        if address in own:
            log(f"{address} in [vip] is the own address of a node; it stays")
        else:
            yield address


def interfaces(config: dict[str, object], address: str) -> set[int] | None:
    """Return the interfaces on which to look for a VIP, or None for all of them.

    All are searched by default, because an interface may have been renamed. A link-local address
    may legitimately exist on other links, such as a container bridge.
    """
    if not ipaddress.ip_address(address).is_link_local:
        return None
    found = set()
    tables = config["vip"]
    for table in tables.values() if isinstance(tables, dict) else ():
        names = table.get("interface") if isinstance(table, dict) else None
        for name in names.values() if isinstance(names, dict) else (names,):
            with contextlib.suppress(OSError):  # an interface of another node
                found.add(socket.if_nametoindex(str(name)))
    return found


def ip(*parts: str) -> str:
    """Run `ip` and return its output. Raises OSError if it fails, hangs, or cannot be run.

    Raises InterruptedError if it prints a warning, as it does when a dump was interrupted.
    """
    try:
        done = subprocess.run(
            ["ip", *parts],
            capture_output=True,
            encoding="utf-8",
            errors="surrogateescape",
            timeout=SECONDS_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise OSError(f"`ip` did not exit within {SECONDS_MAX} s") from None
    if done.returncode:
        raise OSError(f"`ip` has failed ({done.returncode}): {done.stderr.strip()}")
    if done.stderr.strip():
        raise InterruptedError(f"`ip` says {done.stderr.strip()!r}")
    return done.stdout


def show() -> str:
    """Return the output of `ip address show`, retrying an interrupted dump."""
    for _ in range(DUMPS_MAX - 1):
        with contextlib.suppress(InterruptedError):
            return ip("-o", "address", "show")
    return ip("-o", "address", "show")


def places(wanted: dict[str, set[int] | None]) -> list[tuple[str, str]]:
    """Return (interface, address with prefix) for each occurrence of a VIP. Raises OSError."""
    found = []
    for line in show().splitlines():
        try:
            index, interface, _, shown = line.split()[:4]
            address = ipaddress.ip_interface(shown).ip.compressed
            number = int(index.rstrip(":"))
        except ValueError:
            if line.split()[2:3] in (["family"], ["mctp"]):
                continue  # not an IP address
            raise OSError(f"`ip` says {line!r}") from None
        if address in wanted and ((where := wanted[address]) is None or number in where):
            found.append((interface, shown))
    return found


def attribute(kind: int, value: bytes) -> bytes:
    """Return one attribute of a netlink message."""
    return struct.pack("=HH", 4 + len(value), kind) + value


def keep_others(interface: str) -> None:
    """Set `promote_secondaries`, so that other IPv4 addresses stay when one is removed.

    This uses netlink, because the unit may not write to /proc/sys, and `ip` cannot set it.
    """
    setting = attribute(IFLA_INET_CONF, attribute(PROMOTE_SECONDARIES, struct.pack("=I", 1)))
    family = attribute(IFLA_AF_SPEC, attribute(socket.AF_INET, setting))
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.settimeout(SECONDS_MAX)
        index = socket.if_nametoindex(interface)
        body = struct.pack("=BxHiII", socket.AF_UNSPEC, 0, index, 0, 0) + family
        head = struct.pack("=IHHII", 16 + len(body), RTM_SETLINK, NLM_F_REQUEST_ACK, 1, 0)
        kernel.send(head + body)
        (code,) = struct.unpack_from("=i", kernel.recv(4096), 16)
    if code:
        raise OSError(f"the kernel refuses promote_secondaries ({-code})")


def remove(address: str, interface: str) -> str:
    """Remove an address from an interface. Return the error text, or ""."""
    try:
        if ":" not in address:
            keep_others(interface)
    except OSError as error:  # remove the VIP anyway: a duplicate VIP is worse
        log(f"other addresses of {interface} may go with {address}: {error}")
    try:
        ip("address", "del", address, "dev", interface)
    except OSError as error:
        return f": {error}"
    return ""


def clear(wanted: dict[str, set[int] | None]) -> list[str]:
    """Remove each VIP from its given interfaces. Return those that are not verified gone."""
    try:
        held = places(wanted)[::-1] if wanted else []
        errors = [remove(shown, interface) for interface, shown in held]
        left = places(wanted) if held else []
    except OSError as error:
        for address in wanted:
            log(f"CANNOT TELL whether {address} is still there: {error}")
        return list(wanted)
    for place, problem in zip(held, errors, strict=True):
        interface, shown = place
        if place in left:
            log(f"COULD NOT REMOVE {shown} from {interface}{problem}")
        else:
            log(f"removed {shown} from {interface}")
    return list(dict.fromkeys(shown.partition("/")[0] for _, shown in left))


def data_dir(config: dict[str, object]) -> str:
    """Return the data directory; its path identifies the kernel objects of one daemon."""
    cluster = config.get("cluster", {})
    directory = cluster.get("data_dir") if isinstance(cluster, dict) else None
    return directory if isinstance(directory, str) else DEFAULT_DATA_DIR


def clear_gate(config: dict[str, object]) -> str:
    """Remove the tables of the gate. Return the error text, or ""."""
    try:
        # Imported here, because removing a VIP must work without these modules.
        from watchdog.guardian.directories import tag_of  # noqa: PLC0415
        from watchdog.guardian.network.gate import clear  # noqa: PLC0415
    except ImportError as error:
        return f"{error}; `nft list tables` shows what is left of the gate"
    return clear(tag_of(data_dir(config)))


def clear_stored(config: dict[str, object]) -> str | None:
    """Remove the VIPs and routes in the guardian's stored list.

    Return what remains, or None without a list.
    """
    try:
        # Imported here, because removing the configured VIPs must work without these modules.
        from watchdog.guardian import directories, ledger  # noqa: PLC0415
    except ImportError:
        return None
    try:
        stored = ledger.read_vips(data_dir(config))
    except ledger.LedgerError as error:
        return f"the stored VIPs ({error})"
    if stored is None or directories.is_running(data_dir(config)):
        return None
    left = ledger.remove_vips(stored, set(addresses(config, "nodes")))
    if routes := ledger.remove_routes(data_dir(config)):
        log(f"COULD NOT REMOVE the route {routes}")
    if not left:
        ledger.forget_vips(data_dir(config))
    return left


def kill_resources(directory: str) -> str:
    """Kill the primary and the services that ran under the lease. Return what survives, or "".

    The guardian has stored the server's identity, so a server that was started later is spared.
    """
    try:
        # Imported here, because removing a VIP must work without these modules.
        from watchdog.guardian.ledger import (  # noqa: PLC0415
            SERVER,
            LedgerError,
            read_server,
            split_targets,
        )
        from watchdog.guardian.resources.database import ProcessKiller  # noqa: PLC0415
        from watchdog.guardian.resources.service_groups import ServiceGroups  # noqa: PLC0415
    except ImportError as error:
        return str(error)
    file = Path(directory) / SERVER
    try:
        server, services = split_targets(read_server(str(file)))
        killer, groups = ProcessKiller.of(server), ServiceGroups(services) if services else None
    except (LedgerError, OSError) as error:
        return f"the stored workloads ({error})"

    def kill_all() -> str:
        survivors = (killer.kill() if killer else "", groups.kill_exclusive() if groups else "")
        return " and ".join(filter(None, survivors))

    left = kill_all()
    if left:
        log(f"killed {left}")
    for _ in range(SERVER_POLLS_MAX):
        if not left:
            return ""
        time.sleep(SERVER_PAUSE_S)
        left = kill_all()
    return left


def kill_sentinel(directory: str) -> None:
    """The sentinel runs outside the unit, so systemd does not kill one that hangs."""
    with contextlib.suppress(ImportError):  # removing a VIP must work without these modules
        from watchdog.guardian import directories, sentinel_cgroup  # noqa: PLC0415

        if not directories.is_running(directory):
            sentinel_cgroup.clear(directory)


def main(file: str) -> int:
    """Remove the VIPs, the server, the services and the gate. Return 0 if nothing remains."""
    try:
        config = read(file)
    except (OSError, ValueError) as error:
        log(f"{file}: {error}; no VIP was looked for")
        return 1
    kept = clear({address: interfaces(config, address) for address in vips(config)})
    stored = clear_stored(config)
    kept += [stored] if stored else []
    # After the VIPs, because a killed server may take seconds to exit.
    has_server = config.get("postgresql") or config.get("service") or stored is not None
    left = kill_resources(data_dir(config)) if has_server else ""
    kill_sentinel(data_dir(config))
    if left:
        log(f"COULD NOT KILL {left}")
        kept.append(left)
    if kept:
        log(f"the gate is kept for {', '.join(kept)}: it closes when its lease expires")
        return 1
    problem = clear_gate(config) if config.get("vip") or stored is not None else ""
    if problem:
        log(f"the gate is left, closed: {problem}")
    return 1 if problem else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1] if len(sys.argv) > 1 else DEFAULT_FILE))

"""Finds addresses and host names. These functions block: call them in a thread."""

import contextlib
import ipaddress
import socket
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Final

from watchdog.guardian.network.addresses import AddressSocket
from watchdog.resources.postgresql.rules import topology

WILDCARDS: Final = ("*", "0.0.0.0", "::")  # noqa: S104 compared, never listened at
PUBLISHED_MAX: Final = 16
LOOKUPS_MAX: Final = 32


def resolve(host: str) -> list[str]:
    """Return the addresses of a host, in the order in which libpq tries them."""
    if not topology.is_host_name(host) and not topology.is_address(host):
        return []
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, ValueError):
        return []
    return [str(entry[4][0]) for entry in found]


def names_for(address: str, known: Iterable[str], passfile: Path) -> dict[str, list[str]]:
    """Return candidate host names for `address`, each with the addresses that it resolves to.

    They come from `known`, reverse DNS and `passfile`. A name that is only in `passfile` must
    resolve to `address`; otherwise the password of another server would be sent.
    """
    names, listed = list(known), []
    with contextlib.suppress(OSError):
        name, aliases, _ = socket.gethostbyaddr(address)
        names += [name, *aliases]
    with contextlib.suppress(OSError, ValueError):
        lines = passfile.read_text(encoding="utf-8").splitlines()
        listed = [line.split(":")[0] for line in lines if line.count(":") >= 4 and line[0] != "#"]
    usable = [name for name in listed + names if topology.is_host_name(name) and "*" not in name]
    found = {name: resolve(name) for name in list(dict.fromkeys(usable))[-LOOKUPS_MAX:]}
    return {name: at for name, at in found.items() if name in names or address in at}


def own_addresses(listen_addresses: str, address: str, vips: Collection[str]) -> tuple[str, ...]:
    """Return the addresses on which the server listens, except `address`, localhost and `vips`.

    Raises OSError.
    """
    hosts = [host.strip(' "') for host in listen_addresses.split(",")]
    if any(host in WILDCARDS for host in hosts):
        found = _other_networks(address)
    else:
        found = [one for host in hosts for one in resolve(host)]
    excluded = address, "127.0.0.1", "::1", *vips
    return tuple(one for one in found if one not in excluded)[:PUBLISHED_MAX]


def _other_networks(address: str) -> list[str]:
    """Return this machine's addresses that are outside the subnet of its node address `address`.

    Other addresses in that subnet are left out because they may be VIPs that move between machines.
    """
    with contextlib.closing(AddressSocket()) as kernel:
        held = [ipaddress.ip_interface((one.packed, one.prefix)) for one in kernel.addresses()]
    own = [one.network for one in held if str(one.ip) == address]
    return [
        str(one.ip)
        for one in held
        if not (one.is_link_local or one.is_loopback or any(one.ip in network for network in own))
    ]


def own_names(certificate: Path) -> tuple[str, ...]:
    """Return the host names in the server's certificate, and the machine's host name."""
    names: list[str] = []
    with contextlib.suppress(OSError, ValueError):
        contents = certificate.read_bytes()
        from cryptography import x509  # noqa: PLC0415 megabytes that only TLS users need

        found = x509.load_pem_x509_certificate(contents)
        with contextlib.suppress(x509.ExtensionNotFound, x509.DuplicateExtension):
            alternative = found.extensions.get_extension_for_class(x509.SubjectAlternativeName)
            names = alternative.value.get_values_for_type(x509.DNSName)
        common = found.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        names = names or [str(name.value) for name in common]
    machine = socket.gethostname()
    names = [name.replace("*", machine.split(".")[0]) for name in names[: PUBLISHED_MAX - 1]]
    return tuple(dict.fromkeys([*names, machine]))

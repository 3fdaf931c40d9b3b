"""Turns a *claim* into the fields `vip` and `mac` of an alarm.

A claim is the guardian's binary form of an ARP or NDP answer: the MAC address of a machine, and the
VIP for which it answers (`packets.CLAIM_SIZE`).
"""

from collections.abc import Iterable
from ipaddress import IPv6Address
from typing import Final

from watchdog.conditions.model import Report
from watchdog.conditions.occurrence import TEXT_ONLY

_VIP_SIZE: Final = 16


def fields_of(claim: bytes) -> dict[str, str]:
    vip = IPv6Address(claim[-_VIP_SIZE:])
    return {"vip": str(vip.ipv4_mapped or vip), "mac": claim[:-_VIP_SIZE].hex(":")}


def described_by(detail: str, claims: Iterable[bytes]) -> bytes:
    """Return the claim whose two addresses occur in `detail`, in any wording; b"" if none does.

    That need not be the first claim, because the guardian lists proxies but does not describe them.
    """
    words = {*detail.split()}
    return next((one for one in claims if words.issuperset(fields_of(one).values())), b"")


def added_to(report: Report, claim: bytes) -> Report:
    """Add the fields of `claim`. If it is empty, only the text has the addresses, and is sent."""
    if not claim:
        return report._replace(occurrence=TEXT_ONLY)
    fields = (*report.occurrence.fields, *fields_of(claim).items())
    return report._replace(occurrence=report.occurrence._replace(fields=fields))

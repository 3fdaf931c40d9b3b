"""Removal of VIPs, with a simulated kernel: first on their interfaces, then wherever they are."""

import errno
import socket
import struct
from typing import cast

import pytest

from watchdog.guardian.network import addresses, routes, vip
from watchdog.guardian.network.addresses import Address, AddressSocket
from watchdog.guardian.network.vip import VipSet
from watchdog.plan.model import VipPlan
from watchdog.system import netlink

LO = socket.if_nametoindex("lo")
ELSEWHERE = LO + 40
V4 = VipPlan("v4", "10.77.0.100", 24, 4, "lo")
V6 = VipPlan("v6", "fd77::100", 64, 6, "lo")
BYTES = {V4: bytes((10, 77, 0, 100)), V6: socket.inet_pton(socket.AF_INET6, "fd77::100")}
FAMILY = {V4: socket.AF_INET, V6: socket.AF_INET6}
STRANGER = Address(LO, socket.AF_INET, bytes((10, 77, 0, 1)), 24)


class FakeKernel:
    """Addresses behind a netlink socket. `asked`: DEL and LIST in the order of the requests."""

    def __init__(self, *addresses: Address) -> None:
        self.addresses = [STRANGER, *addresses]
        self.asked: list[str] = []
        self.is_torn = False
        self.refuses = 0
        """Errno for every deletion."""
        self.list_fails = 0
        """Errno at the end of every list, after the addresses."""
        self._answer = b""

    def send(self, data: bytes) -> int:
        """One request."""
        (message,) = netlink.messages(data)
        if message.kind == netlink.RTM_DELADDR:
            self.asked.append("DEL")
            code = self._delete(addresses.parse_address(message.body))
            self._answer = _message(netlink.NLMSG_ERROR, message.seq, struct.pack("=i", -code))
        elif message.kind in (netlink.RTM_SETLINK, routes.RTM_DELROUTE):
            self._answer = _message(netlink.NLMSG_ERROR, message.seq, struct.pack("=i", 0))
        else:
            self.asked.append("LIST")
            self._answer = self._list(message.seq)
        return len(data)

    def recv(self, size: int) -> bytes:
        """The answer to the last request."""
        return self._answer[:size]

    def _delete(self, address: Address | None) -> int:
        if self.refuses:
            return self.refuses
        if address not in self.addresses:
            return errno.EADDRNOTAVAIL
        self.addresses.remove(address)
        return 0

    def _list(self, seq: int) -> bytes:
        flags = netlink.NLM_F_DUMP_INTR if self.is_torn else 0
        bodies = [addresses.address_body(address) for address in self.addresses]
        parts = [_message(netlink.RTM_NEWADDR, seq, body, flags) for body in bodies]
        done = struct.pack("=i", -self.list_fails)
        return b"".join(parts) + _message(netlink.NLMSG_DONE, seq, done, flags)


def _message(kind: int, seq: int, body: bytes, flags: int = 0) -> bytes:
    return netlink.request(kind, flags, seq, body)


def at(one: VipPlan, interface: int = LO, prefix: int | None = None) -> Address:
    """The interface and address of that VIP."""
    return Address(interface, FAMILY[one], BYTES[one], prefix or one.prefix)


def vips_on(kernel: FakeKernel, monkeypatch: pytest.MonkeyPatch, *vips: VipPlan) -> VipSet:
    """Return a VipSet that uses the fake kernel."""
    link = AddressSocket.__new__(AddressSocket)
    link._socket, link._seq = cast("socket.socket", kernel), 0
    monkeypatch.setattr(vip, "AddressSocket", lambda: link)
    return VipSet(vips or (V4, V6), lambda *_: None, lambda _: None, lambda *_: None)


def test_vips_are_removed_even_if_every_dump_is_interrupted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    kernel = FakeKernel(at(V4), at(V6))
    kernel.is_torn = True
    why = vips_on(kernel, monkeypatch).remove()
    assert kernel.addresses == [STRANGER]
    assert why == "cannot list addresses: they change all the time", "nothing was read back"
    assert len(kernel.asked) < 20


def test_a_dump_that_fails_midway_removes_the_vips_but_confirms_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """There is not enough memory for the whole list.

    Its first part is used, and there is no second try.
    """
    kernel = FakeKernel(at(V4), at(V6, ELSEWHERE))
    kernel.list_fails = errno.ENOMEM
    why = vips_on(kernel, monkeypatch).remove()
    assert kernel.addresses == [STRANGER]
    assert why == "cannot list addresses: Cannot allocate memory"
    assert kernel.asked.count("LIST") == 1


@pytest.mark.parametrize("is_torn", [False, True])
def test_a_vip_on_another_interface_or_with_another_prefix_is_found_and_removed(
    monkeypatch: pytest.MonkeyPatch, is_torn: bool
) -> None:
    """The address must be on no interface. An incomplete list is enough to find it."""
    kernel = FakeKernel(at(V4), at(V4, ELSEWHERE), at(V6, ELSEWHERE), at(V6, prefix=128))
    kernel.is_torn = is_torn
    assert bool(vips_on(kernel, monkeypatch).remove()) == is_torn
    assert kernel.addresses == [STRANGER]


def test_vips_are_deleted_first_and_verified_by_one_complete_dump(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A list of thousands of addresses takes longer than all else, and there is little time."""
    kernel = FakeKernel(at(V4), at(V6))
    assert vips_on(kernel, monkeypatch).remove() == ""
    assert kernel.asked == ["DEL", "DEL", "LIST"]


def test_missing_vips_and_interfaces_are_not_errors(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    nowhere = V4._replace(interface="no-such-if")
    vips = vips_on(FakeKernel(), monkeypatch, nowhere, V6)
    assert vips.remove() == ""
    assert vips.present() == 0


def test_present_vips_are_counted_on_any_interface(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each VIP once, and no other address. If all lists are incomplete, there is no count."""
    kernel = FakeKernel()
    vips = vips_on(kernel, monkeypatch)
    assert vips.present() == 0
    kernel.addresses += [at(V4), at(V4, ELSEWHERE)]
    assert vips.present() == 1
    kernel.addresses.append(at(V6, ELSEWHERE))
    assert vips.present() == 2
    kernel.is_torn = True
    assert vips.present() == -1


def test_a_vip_that_cannot_be_removed_is_named_once_with_the_reason(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The log shows which address an operator must remove."""
    kernel = FakeKernel(at(V4))
    kernel.refuses = errno.EPERM
    assert vips_on(kernel, monkeypatch, V4).remove() == "10.77.0.100: Operation not permitted"
    kernel.is_torn = True
    why = vips_on(kernel, monkeypatch, V4).remove()
    assert why.startswith("10.77.0.100: Operation not permitted; cannot list addresses")


def test_a_failed_deletion_is_ignored_if_the_vip_is_verified_absent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    kernel = FakeKernel()
    kernel.refuses = errno.EPERM
    assert vips_on(kernel, monkeypatch).remove() == ""


def test_a_vip_that_always_comes_back_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """Another program adds it again. The number of tries is limited."""
    kernel = FakeKernel(at(V4))
    kernel._delete = lambda address: 0  # type: ignore[method-assign]
    assert vips_on(kernel, monkeypatch).remove() == "still there"
    assert kernel.asked.count("LIST") <= 5

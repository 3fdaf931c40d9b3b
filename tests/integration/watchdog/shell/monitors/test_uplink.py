"""InterfaceWatch against the real kernel and a fake one. tests/system covers carrier loss."""

import asyncio
import errno
import os
import socket
import struct
from collections.abc import Callable, Coroutine, Sequence
from contextlib import ExitStack
from typing import Any

import pytest

from tests.integration.disks import FakeInbox
from tests.integration.links import until
from tests.unit.watchdog.shell.monitors.test_interfaces import (
    RUNNING,
    UP,
    address,
    attribute,
    done,
    link,
    message,
    refused,
)
from watchdog.core.events import OwnAddressesChanged, UplinkChanged, VipLinksChanged
from watchdog.shell.monitors import uplink as shell_uplink
from watchdog.shell.monitors.interfaces import RtnetlinkType, dump_request
from watchdog.shell.monitors.uplink import InterfaceWatch

ABSENT = "192.0.2.77"
LINKS, ADDRESSES = (
    dump_request(RtnetlinkType.GET_LINK, 1),
    dump_request(RtnetlinkType.GET_ADDRESS, 2),
)
GOOD = [[link(2, UP | RUNNING) + done(1)], [address(2, ABSENT) + done(2)]]
"""The kernel's answers if our address is on a running interface."""
DOWN = [[link(2, UP) + done(1)], [address(2, ABSENT) + done(2)]]
IS_UP = f"eth2 has {ABSENT} and is up"
IS_DOWN = "eth2 is down or has no carrier"


async def beside(watch: Coroutine[Any, Any, None], story: Coroutine[Any, Any, None]) -> None:
    """Run `watch` until `story` has ended."""
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(watch)
        await story
        task.cancel()


def test_an_address_that_no_interface_has_is_a_lost_uplink() -> None:
    """Reported once, with the reason, when both lists are complete."""
    inbox = FakeInbox()
    uplink = InterfaceWatch(ABSENT, inbox)
    asyncio.run(beside(uplink.run(), until(lambda: bool(inbox.events))))
    assert inbox.events == [UplinkChanged(False, f"no interface has the address {ABSENT}")]


def test_a_loopback_address_is_always_usable() -> None:
    """Three nodes on one machine need no carrier."""
    for loopback in ("127.0.0.3", "::1"):
        inbox = FakeInbox()
        uplink = InterfaceWatch(loopback, inbox)
        asyncio.run(beside(uplink.run(), asyncio.sleep(0.05)))
        assert (uplink.is_up, inbox.events) == (True, [])


def test_the_uplink_counts_as_usable_without_netlink(monkeypatch: pytest.MonkeyPatch) -> None:
    """In a sandbox without netlink the node works. Only the silence of the peers counts."""

    def forbidden() -> socket.socket:
        raise OSError(errno.EAFNOSUPPORT, "Address family not supported")

    monkeypatch.setattr(shell_uplink, "_kernel", forbidden)
    inbox = FakeInbox()
    uplink = InterfaceWatch(ABSENT, inbox)
    asyncio.run(beside(uplink.run(), asyncio.sleep(0.05)))
    assert (uplink.is_up, inbox.events) == (True, [])
    assert uplink.why == "cannot be watched: address family not supported"


Answers = Sequence[Sequence[bytes | int]]
Story = Callable[[InterfaceWatch], Coroutine[Any, Any, None]]


class FakeKernel:
    """A netlink socket with a scripted reply to each request. An integer is an errno."""

    def __init__(self, answers: Answers) -> None:
        self._ours, self._theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._ours.setblocking(False)
        self._answers = [list(answer) for answer in answers]
        self._errors: list[int] = []
        self.asked: list[bytes] = []
        self.refuses = 0

    def say(self, *said: bytes | int) -> None:
        """Add datagrams and errors to the queue."""
        for one in said:
            if isinstance(one, int):
                self._errors.append(one)
            self._theirs.send(b"" if isinstance(one, int) else one)

    def fileno(self) -> int:
        return self._ours.fileno()

    def recv(self, size: int) -> bytes:
        data = self._ours.recv(size)
        if not data:
            raise OSError(code := self._errors.pop(0), os.strerror(code))
        return data

    def send(self, data: bytes) -> int:
        if self.refuses:
            raise OSError(self.refuses, os.strerror(self.refuses))
        self.asked.append(data)
        if self._answers:
            self.say(*self._answers.pop(0))
        return len(data)

    def close(self) -> None:
        """Close both ends."""
        self._ours.close()
        self._theirs.close()


class Kernels:
    """The sockets for an uplink, one after the other. A number means that none can be opened."""

    def __init__(self, *given: FakeKernel | int) -> None:
        self.given = list(given)

    def __call__(self) -> FakeKernel:
        match self.given.pop(0):
            case int() as code:
                raise OSError(code, os.strerror(code))
            case kernel:
                return kernel


def watch(
    monkeypatch: pytest.MonkeyPatch, story: Story, *given: FakeKernel | int, listen: str = ABSENT
) -> list[UplinkChanged]:
    """What an uplink with these sockets reports while `story` runs."""
    monkeypatch.setattr(shell_uplink, "_kernel", Kernels(*given))
    inbox = FakeInbox()
    uplink = InterfaceWatch(ABSENT, inbox, listen=listen)
    with ExitStack() as stack:
        for kernel in given:
            if isinstance(kernel, FakeKernel):
                stack.callback(kernel.close)
        asyncio.run(beside(uplink.run(), story(uplink)))
    return [event for event in inbox.events if isinstance(event, UplinkChanged)]


@pytest.mark.parametrize("listen", ["0.0.0.0", "192.168.7.2"])
def test_behind_nat_the_listen_address_counts_until_the_own_one_appears(
    monkeypatch: pytest.MonkeyPatch, listen: str
) -> None:
    """A node whose address is merely assigned late must notice when it is lost again."""
    links = link(1, UP | RUNNING) + link(2, UP | RUNNING) + done(1)
    unusable = address(1, "127.0.0.1") + address(1, "169.254.0.1") + address(1, "fd00::1")
    kernel = FakeKernel([[links], [unusable + address(2, "192.168.7.2") + done(2)]])

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: uplink.local_address == listen)
        kernel.say(link(2, UP), link(2, UP | RUNNING), address(2, ABSENT))
        await until(lambda: uplink.local_address == ABSENT)
        kernel.say(address(2, ABSENT, RtnetlinkType.DELETE_ADDRESS))
        await until(lambda: not uplink.is_up)
        assert uplink.local_address == ABSENT

    assert watch(monkeypatch, story, kernel, listen=listen) == [
        UplinkChanged(False, IS_DOWN),
        UplinkChanged(True, "eth2 has 192.168.7.2 and is up"),
        UplinkChanged(False, f"no interface has the address {ABSENT}"),
    ]


def test_only_changes_are_reported_and_only_after_both_dumps(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Without the second list there would be a false alarm at every start."""
    kernel = FakeKernel([[link(2, UP | RUNNING) + done(1)]])

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: kernel.asked == [LINKS, ADDRESSES])
        assert uplink.why == "not checked yet"
        kernel.say(address(2, ABSENT) + done(2))
        await until(lambda: uplink.why == IS_UP)
        kernel.say(link(2, UP), link(2, UP), link(2, UP), link(2, UP | RUNNING))
        kernel.say(address(2, ABSENT, RtnetlinkType.DELETE_ADDRESS))
        await until(lambda: uplink.why.startswith("no interface"))

    assert watch(monkeypatch, story, kernel) == [
        UplinkChanged(False, IS_DOWN),
        UplinkChanged(True, IS_UP),
        UplinkChanged(False, f"no interface has the address {ABSENT}"),
    ]


def test_after_lost_messages_everything_is_asked_again_on_a_new_socket(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The kernel drops messages if the socket is not read for long.

    One of them may be about our address.
    """
    first, second = FakeKernel(GOOD), FakeKernel(DOWN)

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: uplink.why == IS_UP)
        first.say(errno.ENOBUFS)
        await until(lambda: first.fileno() == -1)
        assert uplink.is_up, "the last known state stands"
        await until(lambda: not uplink.is_up)

    assert watch(monkeypatch, story, first, second) == [UplinkChanged(False, IS_DOWN)]
    assert second.asked == [LINKS, ADDRESSES]


def test_a_dump_that_outlives_lost_messages_does_not_fail_a_healthy_node(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """On the same socket the kernel would answer EBUSY, and then end the old list."""
    old = [refused(1, errno.EBUSY) + address(2, ABSENT), done(1) + done(2)]
    first = FakeKernel([GOOD[0], [errno.ENOBUFS], old, [address(2, ABSENT) + done(1)]])
    second = FakeKernel(GOOD)

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: uplink.why in {IS_UP, IS_DOWN, "interface 2 is down or has no carrier"})

    assert watch(monkeypatch, story, first, second) == []
    assert first.asked == [LINKS, ADDRESSES]
    assert second.asked == [LINKS, ADDRESSES]


@pytest.mark.parametrize(
    "answers",
    [
        [[refused(1, errno.EBUSY)]],
        [[link(2, UP) + done(1, errno.ENOBUFS)]],
        [GOOD[0], [refused(2, errno.ENOBUFS)]],
        [[errno.ENOBUFS]],
        [[link(2, UP)]],
    ],
    ids=["links refused", "links cut", "addresses refused", "lost", "never an end"],
)
def test_an_incomplete_dump_is_requested_again(
    monkeypatch: pytest.MonkeyPatch, answers: Answers
) -> None:
    """Otherwise the node would never notice a change again."""
    monkeypatch.setattr(shell_uplink, "_ANSWER_S", 0.2)

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: uplink.why == IS_UP)

    assert watch(monkeypatch, story, FakeKernel(answers), FakeKernel(GOOD)) == []


def test_a_complete_state_is_not_requested_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the first answer has a time limit. Later the kernel only reports changes."""
    monkeypatch.setattr(shell_uplink, "_ANSWER_S", 0.05)
    kernel = FakeKernel(GOOD)

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: uplink.why == IS_UP)
        await asyncio.sleep(0.2)

    assert watch(monkeypatch, story, kernel) == []
    assert kernel.asked == [LINKS, ADDRESSES]


def test_socket_errors_are_retried_with_backoff(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A lack of descriptors or memory passes, and the tries must not add to the load."""
    mute, late = FakeKernel([]), FakeKernel([GOOD[0]])
    mute.refuses = errno.ENOBUFS
    pauses: list[float] = []

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: bool(late.asked))
        pauses.append(uplink._pause_s)
        late.refuses = errno.ENOBUFS
        await until(lambda: uplink.why == IS_DOWN)
        pauses.append(uplink._pause_s)

    monkeypatch.setattr(shell_uplink, "_PAUSE_S", 0.01)
    given = (errno.EMFILE, errno.ENOMEM, mute, late, FakeKernel(DOWN))
    assert watch(monkeypatch, story, *given) == [UplinkChanged(False, IS_DOWN)]
    assert pauses == [0.08, 0.01]


def test_the_backoff_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """When descriptors are free again, the interfaces are soon watched again."""
    monkeypatch.setattr(shell_uplink, "_PAUSE_S", 0.001)
    monkeypatch.setattr(shell_uplink, "_PAUSE_MAX_S", 0.003)

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: uplink.why == IS_UP)

    assert watch(monkeypatch, story, *[errno.EMFILE] * 50, FakeKernel(GOOD)) == []


def test_a_down_uplink_stays_down_until_the_new_state_is_complete(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """An incomplete state must not change anything, in either direction."""
    first, second = FakeKernel(DOWN), FakeKernel(GOOD)

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: not uplink.is_up)
        first.say(errno.ENOBUFS)
        await until(lambda: uplink.is_up)

    assert watch(monkeypatch, story, first, second) == [
        UplinkChanged(False, IS_DOWN),
        UplinkChanged(True, IS_UP),
    ]


# --- the interfaces of the VIPs


def vip_links(
    monkeypatch: pytest.MonkeyPatch,
    story: Story,
    kernel: FakeKernel,
    indexes: dict[str, int],
    address: str = ABSENT,
) -> list[VipLinksChanged]:
    """What is reported about VIPs on these interfaces while `story` runs."""
    monkeypatch.setattr(shell_uplink, "_kernel", Kernels(kernel))
    inbox = FakeInbox()
    vips = {"db": "eth2", "web": "eth3", "mail": "eth3"}
    uplink = InterfaceWatch(address, inbox, vips, indexes.get)
    with ExitStack() as stack:
        stack.callback(kernel.close)
        asyncio.run(beside(uplink.run(), story(uplink)))
    assert uplink.is_up
    return [event for event in inbox.events if isinstance(event, VipLinksChanged)]


def test_every_problem_of_a_vip_interface_is_reported_with_its_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Missing, down, without carrier: the remedies differ."""
    both = link(2, UP | RUNNING) + link(3, UP | RUNNING) + done(1)
    kernel, indexes = FakeKernel([[both], GOOD[1]]), {"eth2": 2, "eth3": 3}

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: uplink.why == IS_UP)
        kernel.say(link(3, UP))
        await until(lambda: uplink._vip_links.down == 2)
        kernel.say(link(3, 0))
        await until(lambda: "is down" in uplink._vip_links.why)
        del indexes["eth3"]
        kernel.say(link(3, 0, RtnetlinkType.DELETE_LINK))
        await until(lambda: uplink._vip_links.is_missing)
        indexes["eth3"] = 4
        kernel.say(link(4, UP | RUNNING))
        await until(lambda: uplink._vip_links.down == 0)

    assert vip_links(monkeypatch, story, kernel, indexes) == [
        VipLinksChanged(2, is_missing=False, why="eth3 has no carrier (VIP web, mail)"),
        VipLinksChanged(2, is_missing=False, why="eth3 is down (VIP web, mail)"),
        VipLinksChanged(2, is_missing=True, why="eth3 does not exist (VIP web, mail)"),
        VipLinksChanged(0, is_missing=False, why=""),
    ]


def test_an_address_counts_as_missing_only_in_a_complete_state(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """`status` shows for each VIP whether it is there.

    Until the state is complete, none counts as missing.
    """
    kernel = FakeKernel(GOOD)
    assert not InterfaceWatch(ABSENT, FakeInbox(), {}, {"eth2": 2}.get).lacks("eth2", ABSENT)

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: uplink.why == IS_UP)
        assert not uplink.lacks("eth2", ABSENT)
        assert uplink.lacks("eth2", "10.9.9.9")
        assert uplink.lacks("eth3", ABSENT)

    vip_links(monkeypatch, story, kernel, {"eth2": 2})


def test_vip_interfaces_are_monitored_in_a_loopback_cluster(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The cluster network always counts as usable, and the interface of the VIP is watched."""
    kernel = FakeKernel([[link(2, UP) + done(1)], [done(2)]])

    async def story(uplink: InterfaceWatch) -> None:
        await until(lambda: uplink._vip_links.down == 3)

    (reported,) = vip_links(monkeypatch, story, kernel, {"eth2": 2}, "127.0.0.1")
    assert reported.why == "eth2 has no carrier (VIP db); eth3 does not exist (VIP web, mail)"


def test_an_interface_is_found_as_the_kernel_finds_it() -> None:
    """By its name or an alternative one. tests/system tests the latter."""
    assert shell_uplink.index_of("lo") == socket.if_nametoindex("lo")
    assert shell_uplink.index_of("no-such-link") is None


def test_mac_addresses_are_reported_if_there_are_vips(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With them, members are distinguished from other machines that answer for a VIP."""

    def port(mac: int) -> bytes:
        head = struct.pack("=BxHiII", 0, 1, 2, UP | RUNNING, 0)
        return message(RtnetlinkType.NEW_LINK, head + attribute(1, bytes((2, 0, 0, 0, 0, mac))))

    for vips in ({"db": "eth2"}, {}):
        kernel = FakeKernel([[port(1) + done(1)], [done(2)]])
        monkeypatch.setattr(shell_uplink, "_kernel", Kernels(kernel))
        inbox = FakeInbox()
        uplink = InterfaceWatch(ABSENT, inbox, vips, {"eth2": 2}.get)

        async def story(uplink: InterfaceWatch = uplink, kernel: FakeKernel = kernel) -> None:
            await until(lambda: not uplink.is_up)
            kernel.say(port(1), port(7), link(9, UP))
            await until(lambda: "eth9" in uplink._interfaces._names.values())

        with ExitStack() as stack:
            stack.callback(kernel.close)
            asyncio.run(beside(uplink.run(), story()))
        reported = [e.macs for e in inbox.events if isinstance(e, OwnAddressesChanged)]
        macs = [(bytes((2, 0, 0, 0, 0, number)),) for number in (1, 7)]
        assert reported == (macs if vips else [])


@pytest.mark.parametrize(
    ("is_pair", "vip_index", "vip_flags", "is_up"),
    [
        (True, 3, UP | RUNNING, True),
        (False, 3, UP | RUNNING, False),
        (True, 3, UP, False),
        (True, 3, UP | RUNNING | 0x80, False),  # NOARP
        (True, 2, UP | RUNNING, False),
    ],
)
def test_a_node_of_a_pair_has_a_network_while_its_separate_vip_interface_works(
    monkeypatch: pytest.MonkeyPatch, is_pair, vip_index, vip_flags, is_up
) -> None:
    kernel = FakeKernel([[link(2, UP | RUNNING) + link(3, vip_flags) + done(1)], GOOD[1]])
    monkeypatch.setattr(shell_uplink, "_kernel", Kernels(kernel))
    uplink = InterfaceWatch(ABSENT, FakeInbox(), {"main": "lan"}, lambda _: vip_index)
    uplink.use_two_node_mode(is_pair=is_pair)

    async def story() -> None:
        await until(lambda: IS_UP in uplink.why)
        kernel.say(address(2, ABSENT, RtnetlinkType.DELETE_ADDRESS))
        await until(lambda: IS_UP not in uplink.why)

    asyncio.run(beside(uplink.run(), story()))
    assert uplink.is_up == is_up

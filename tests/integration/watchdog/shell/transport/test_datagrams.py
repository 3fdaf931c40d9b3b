"""Election datagrams and exit releases over real UDP: authenticated, or counted and ignored."""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace

import pytest

from tests.integration.disks import FakeInbox
from tests.integration.links import AUTHKEY, OTHER_AUTHKEY, hello, now_ns, until
from tests.integration.plans import changed, plan_for
from tests.integration.ports import free_port
from watchdog.core.events import MessageReceived
from watchdog.core.messages import GONE_NO, Beacon, Message, Nack, Release, Tenure
from watchdog.shell.transport import datagrams as module
from watchdog.shell.transport.datagram_paths import DatagramPaths
from watchdog.shell.transport.datagrams import GARBAGE_MAX, Datagrams
from watchdog.shell.transport.identity import Secret
from watchdog.shell.transport.refusals import RefusalCounter, RefusalKind
from watchdog.timing.instant import Instant
from watchdog.wire import codec, seal
from watchdog.wire.seal import DATAGRAM_SIZE_MAX, PAYLOAD_SIZE_MAX, DatagramSession

INC = b"i" * 16
OURS = b"o" * 16
NAMES = ("alpha", "beta")
CLUSTER_ID = plan_for("alpha", NAMES, 1).node.cluster_id
BEACON = Beacon(1, Tenure("beta", INC, 1), 1, Instant(1, 1), 1200, b"d" * 32, 1)


def exit_release(node: str = "beta", authkey: Secret = AUTHKEY, inc: bytes = INC) -> bytes:
    """Return the encrypted exit release of `node`."""
    return seal.seal_exit_release(authkey.reveal(), CLUSTER_ID, node, inc, b"n" * 12)


class Alpha:
    """The UDP port of alpha, which has got the HELLO of beta's process INC."""

    def __init__(self, names: tuple[str, ...] = NAMES) -> None:
        self.inbox, self.port = FakeInbox(), free_port()
        self.reports: list[RefusalKind] = []
        self.refusals = RefusalCounter(now_ns, lambda kind, *_: self.reports.append(kind))
        plan = plan_for("alpha", names, self.port)
        self.paths = DatagramPaths(plan, AUTHKEY, OURS, now_ns)
        self.paths.start_session("beta", INC)
        self.datagrams = Datagrams(plan, AUTHKEY, self.inbox, self.refusals, self.paths, now_ns)
        self.beta = DatagramSession(AUTHKEY.reveal(), CLUSTER_ID, INC, OURS)
        self._seq = 0

    def round(self, number: int, message: Message = BEACON) -> bytes:
        """A message of beta with the next message number, in the datagram `number`."""
        self._seq += 1
        return self.beta.seal(number, 0, codec.encode(message, self._seq))

    def refused(self) -> int:
        """The number of refused datagrams."""
        return sum(row["count"] for row in self.refusals.snapshot().values())

    def take(self, datagram: bytes, address: str = "127.0.0.2") -> dict[str, int]:
        """Process one datagram. Returns the refusals so far, by kind."""
        self.datagrams.receive(datagram, address)
        return {kind: row["count"] for kind, row in self.refusals.snapshot().items()}


def play(story: Callable[[Alpha, socket.socket], Awaitable[None]]) -> Alpha:
    """Run alpha's port, and `story` with the socket of a stranger."""
    alpha = Alpha()

    async def run() -> None:
        alpha.datagrams.open()
        async with asyncio.TaskGroup() as tasks:
            task = tasks.create_task(alpha.datagrams.run())
            await asyncio.sleep(0)  # a task that has not started closes nothing
            with socket.socket(type=socket.SOCK_DGRAM) as sender:
                sender.bind(("127.0.0.7", 0))
                sender.connect(("127.0.0.1", alpha.port))
                await story(alpha, sender)
            task.cancel()

    asyncio.run(run())
    return alpha


# --- exit releases


def test_an_exit_release_releases_the_whole_incarnation() -> None:
    """This makes a failover fast after the death of a process."""

    async def story(alpha: Alpha, sender: socket.socket) -> None:
        sender.send(exit_release())
        await until(lambda: bool(alpha.inbox.events))

    alpha = play(story)
    release = Release(
        Tenure("beta", INC, GONE_NO),
        term=0,
        successor=None,
        gone=True,
        was_on=True,
        reason="its node process died",
    )
    assert alpha.inbox.events == [MessageReceived("beta", INC, release)]
    assert alpha.datagrams.stats()["wills"] == 1


def test_an_exit_release_ends_the_session_of_its_process() -> None:
    """Its late datagrams do not count any more. Other processes are not affected."""
    alpha = Alpha()
    alpha.take(exit_release(inc=b"j" * 16))
    assert alpha.take(alpha.round(1)) == {}
    alpha.take(exit_release())
    assert alpha.take(alpha.round(2)) == {"unknown_round": 1}
    kinds = [type(event.message) for event in messages(alpha)]
    assert kinds == [Release, Beacon, Release]


def test_an_invalid_exit_release_is_counted_and_not_answered() -> None:
    """Garbage, another key, a stranger's name, our own name, one wrong bit."""
    flipped = bytearray(exit_release())
    flipped[-1] ^= 1
    bad = [
        b"",
        b"hello",
        bytes(2000),
        bytes(flipped),
        exit_release()[:-1],
        exit_release(authkey=OTHER_AUTHKEY),
        exit_release("mallory"),
        exit_release("alpha"),
    ]

    async def story(alpha: Alpha, sender: socket.socket) -> None:
        for datagram in bad:
            sender.send(datagram)
        await until(lambda: alpha.refusals.count(RefusalKind.BAD_EXIT_RELEASE) == len(bad))
        assert_silence(sender)

    alpha = play(story)
    assert alpha.inbox.events == []
    assert alpha.refusals.snapshot()["bad_will"]["last_address"] == "127.0.0.7"


# --- rounds


def messages(alpha: Alpha) -> list[MessageReceived]:
    """The messages that alpha has accepted."""
    return [event for event in alpha.inbox.events if isinstance(event, MessageReceived)]


def assert_silence(sender: socket.socket) -> None:
    """No datagram came back, not even an error."""
    sender.setblocking(False)
    with contextlib.suppress(BlockingIOError):
        raise AssertionError(sender.recv(1))


def test_a_round_is_accepted_from_any_address() -> None:
    """Authentication identifies the sender, whose host may have several addresses."""

    async def story(alpha: Alpha, sender: socket.socket) -> None:
        sender.send(alpha.round(1))
        await until(lambda: bool(alpha.inbox.events))
        assert_silence(sender)

    alpha = play(story)
    assert alpha.inbox.events == [MessageReceived("beta", INC, BEACON)]
    assert alpha.paths.stats()["beta"]["last_round"] == "udp"
    assert alpha.paths.stats()["beta"]["received"] == 1
    assert alpha.paths.stats()["beta"]["loss_in_percent"] == 0


def test_a_replay_is_refused_before_decryption() -> None:
    """The same datagram, or another one with a used number."""
    alpha = Alpha()
    first = alpha.round(1)
    alpha.take(first)
    assert alpha.take(first) == {"replayed_round": 1}
    assert alpha.take(first[:-1] + b"\0") == {"replayed_round": 2}
    alpha.take(alpha.round(1000))
    assert alpha.take(alpha.round(1000 - 64)) == {"replayed_round": 3}
    assert alpha.take(alpha.round(1000 - 63)) == {"replayed_round": 3}
    assert len(messages(alpha)) == 3


def test_a_forged_number_does_not_advance_the_replay_window() -> None:
    """Otherwise a header with the number 2^63 would make all real numbers too old."""
    alpha = Alpha()
    good = alpha.round(1)
    forged = good[:10] + (2**63).to_bytes(8, "big") + good[18:]
    assert alpha.take(forged) == {"bad_round": 1}
    assert alpha.take(good) == {"bad_round": 1}
    assert len(messages(alpha)) == 1


def others() -> Iterator[tuple[str, DatagramSession]]:
    """All senders whose rounds are not for this process of alpha."""
    key, other = AUTHKEY.reveal(), b"x" * 16
    yield "a process of beta that said no HELLO", DatagramSession(key, CLUSTER_ID, other, OURS)
    yield "for an earlier process of alpha", DatagramSession(key, CLUSTER_ID, INC, other)
    yield "another cluster", DatagramSession(key, bytes(32), INC, OURS)
    yield "another secret", DatagramSession(OTHER_AUTHKEY.reveal(), CLUSTER_ID, INC, OURS)
    yield "our own words back", DatagramSession(key, CLUSTER_ID, OURS, INC)


@pytest.mark.parametrize(
    "session", [session for _, session in others()], ids=[why for why, _ in others()]
)
def test_datagrams_of_another_session_are_refused(session: DatagramSession) -> None:
    """Their tag is unknown here, so no cryptography is needed."""
    alpha = Alpha()
    assert alpha.take(session.seal(1, 0, codec.encode(BEACON))) == {"unknown_round": 1}
    assert alpha.inbox.events == []


def test_a_new_process_of_the_peer_ends_the_old_one() -> None:
    """From its HELLO on. Rounds of the old process may still arrive."""
    alpha = Alpha()
    alpha.take(alpha.round(1))
    newer = b"n" * 16
    alpha.paths.start_session("beta", newer)
    assert alpha.take(alpha.round(2)) == {"unknown_round": 1}
    session = DatagramSession(AUTHKEY.reveal(), CLUSTER_ID, newer, OURS)
    alpha.take(session.seal(1, 0, codec.encode(BEACON, 1)))
    assert [event.inc for event in messages(alpha)] == [INC, newer]


def test_a_second_connection_of_the_same_process_changes_nothing() -> None:
    """Datagram numbering continues."""
    alpha = Alpha()
    first = alpha.round(1)
    alpha.take(first)
    alpha.paths.start_session("beta", INC)
    assert alpha.take(first) == {"replayed_round": 1}
    assert alpha.take(alpha.round(2)) == {"replayed_round": 1}


def test_no_message_is_accepted_after_a_final_release() -> None:
    """At a stop the RELEASE ends the incarnation. A beacon that arrives after it is dropped."""
    alpha = Alpha()
    gone = Release(Tenure("beta", INC, GONE_NO), 1, None, gone=True)
    alpha.take(alpha.round(1, gone))
    assert alpha.take(alpha.round(2)) == {"unknown_round": 1}
    assert messages(alpha) == [MessageReceived("beta", INC, gone)]


@pytest.mark.parametrize(
    ("payload", "what"),
    [
        (b"", "not a message"),
        (b"junk", "not a message"),
        (codec.encode(hello(INC)), "Hello by datagram: it travels by TCP alone"),
        (codec.encode(Nack(1, leading=False, reason="term"))[:-1], "not a message"),
    ],
)
def test_a_peer_that_breaks_the_protocol_is_named(payload: bytes, what: str) -> None:
    """A peer with the right key may have a bug, or be hostile."""
    alpha = Alpha()
    assert alpha.take(alpha.beta.seal(1, 0, payload)) in ({"protocol": 1}, {"bad_round": 1})
    detail = next(iter(alpha.refusals.snapshot().values()))["detail"]
    assert what in detail or not payload
    assert alpha.inbox.events == []


def test_a_datagram_of_any_size_is_handled_without_an_error() -> None:
    """All lengths near the limits, with the first byte of a round and of a will."""
    alpha = Alpha()
    sizes = [*range(70), *range(DATAGRAM_SIZE_MAX - 2, DATAGRAM_SIZE_MAX + 3), 65_000]
    for size in sizes:
        for first in (b"\x81", b"\x01", b"\xff"):
            alpha.take((first + bytes(size))[:size])
    assert alpha.refused() == 3 * len(sizes)
    assert alpha.inbox.events == []


def test_a_flood_of_garbage_pauses_reading_and_valid_datagrams_pass_afterwards(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each time the limit is exceeded, the port is not read for a moment."""
    rests: list[int] = []
    rest = Datagrams._pause_reading

    def counted(self: Datagrams, sock: socket.socket) -> None:
        rests.append(alpha_of[0].refused())
        rest(self, sock)

    alpha_of: list[Alpha] = []
    monkeypatch.setattr(Datagrams, "_pause_reading", counted)
    monkeypatch.setattr(module, "GARBAGE_NS", 60 * 10**9)

    async def story(alpha: Alpha, sender: socket.socket) -> None:
        alpha_of.append(alpha)
        while len(rests) < 3:
            for _ in range(64):
                sender.send(b"\x81" + bytes(99))
            await asyncio.sleep(0.001)
        for number in range(1, 1000):  # until the kernel's queue has room again
            sender.send(alpha.round(number))
            await asyncio.sleep(0.005)
            if alpha.inbox.events:
                break

    alpha = play(story)
    assert alpha.inbox.events
    gaps = [after - before for before, after in zip([0, *rests], rests, strict=False)]
    assert all(GARBAGE_MAX < gap <= GARBAGE_MAX + module.READ_BATCH for gap in gaps)
    assert alpha.reports == [RefusalKind.UNKNOWN_ROUND]


def test_a_forged_exit_release_is_charged_to_the_flood_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It costs more, because its key must be derived first."""
    monkeypatch.setattr(module, "GARBAGE_NS", 60 * 10**9)
    noise, exit_releases = Alpha(), Alpha()
    for _ in range(8):
        noise.take(b"\xff" * 100)
    exit_releases.take(exit_release(authkey=OTHER_AUTHKEY))
    assert noise.datagrams._garbage == exit_releases.datagrams._garbage


def test_refusals_caused_by_a_restart_of_a_peer_are_counted_but_not_logged() -> None:
    """The peer gets our new incarnation only with our HELLO. From other addresses it is logged."""
    alpha = Alpha()
    stray = DatagramSession(AUTHKEY.reveal(), CLUSTER_ID, INC, b"x" * 16).seal(1, 0, b"")
    assert alpha.take(stray + b"\0") == {"unknown_round": 1}
    assert alpha.reports == []
    alpha.take(stray + b"\0", "127.0.0.7")
    assert alpha.reports == [RefusalKind.UNKNOWN_ROUND]


# --- sending


def test_a_datagram_that_the_kernel_does_not_take_is_counted_and_raises_nothing() -> None:
    """No route, no address, no room: the message goes by TCP."""
    alpha = Alpha()
    path = alpha.paths.to("beta")
    assert not alpha.datagrams.send(path, b"x", 1)
    alpha.datagrams.open()
    sock = alpha.datagrams._socket
    assert sock is not None
    for endpoint in (("255.255.255.255", 1), ("::1", 1)):  # needs SO_BROADCAST; another family
        path.endpoint = endpoint
        assert not alpha.datagrams.send(path, b"x", 1)
    sock.close()
    assert not alpha.datagrams.send(path, b"x", 1)
    assert alpha.datagrams.stats()["unsent"] == 3


def test_a_message_too_long_for_a_datagram_goes_by_tcp() -> None:
    """Messages are not split."""

    async def story(alpha: Alpha, _: socket.socket) -> None:
        path = alpha.paths.to("beta")
        assert not alpha.datagrams.send(path, bytes(PAYLOAD_SIZE_MAX + 1), 1)
        assert alpha.datagrams.send(path, bytes(PAYLOAD_SIZE_MAX), 1)
        assert path.selector.sent == 1

    play(story)


@pytest.mark.needs("ipv6")
def test_rounds_travel_by_ipv6_as_well() -> None:
    """Two nodes on ::1 with different ports. The address is written in another form."""

    async def story() -> None:
        ports = {"alpha": free_port(), "beta": free_port()}
        incs = {"alpha": OURS, "beta": INC}
        inboxes = {name: FakeInbox() for name in NAMES}
        parts = {}
        for name in NAMES:
            plan = plan_for(name, NAMES, 1)
            members = tuple(
                replace(member, address="0:0::1", port=ports[member.name])
                for member in plan.node.members
            )
            plan = changed(plan, members=members, listen="::1", port=ports[name])
            paths = DatagramPaths(plan, AUTHKEY, incs[name], now_ns)
            refusals = RefusalCounter(now_ns)
            port = Datagrams(plan, AUTHKEY, inboxes[name], refusals, paths, now_ns)
            port.open()
            parts[name] = port, paths
        async with asyncio.TaskGroup() as tasks:
            running = [tasks.create_task(port.run()) for port, _ in parts.values()]
            await asyncio.sleep(0)
            for name, peer in (("alpha", "beta"), ("beta", "alpha")):
                parts[name][1].start_session(peer, incs[peer])
            port, paths = parts["beta"]
            assert port.send(paths.to("alpha"), codec.encode(BEACON, 1), now_ns())
            await until(lambda: bool(inboxes["alpha"].events))
            for task in running:
                task.cancel()
        assert inboxes["alpha"].events == [MessageReceived("beta", INC, BEACON)]

    asyncio.run(story())

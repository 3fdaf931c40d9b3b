"""Fuzzes UDP datagrams (exit releases, lease rounds and link probes), authentic or not."""

from random import Random
from typing import Final

from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from tests.fuzz.engine import PAST, REFUSED, VALID, Target
from tests.fuzz.mutate import Mutator, damaged, noise, pick
from tests.fuzz.packs import POOL, sample
from tests.integration.plans import CLUSTER_ID, plan_for
from tests.wire.samples import BARE, FULL
from watchdog.core.events import Event, MessageReceived
from watchdog.core.messages import GONE_NO, Beacon, Release
from watchdog.shell.transport.datagram_paths import (
    FIRST_LINK,
    SECOND_LINK,
    DatagramPaths,
    LinkHealth,
)
from watchdog.shell.transport.datagrams import Datagrams
from watchdog.shell.transport.identity import Secret
from watchdog.shell.transport.refusals import RefusalCounter
from watchdog.wire import seal
from watchdog.wire.codec import encode
from watchdog.wire.seal import PAYLOAD_SIZE_MAX, DatagramSession, LinkProbe, probe_tag
from watchdog.wire.transports import TWO_WAYS, TransportSelector

AUTHKEY: Final = bytes(range(64, 96))
CLUSTER: Final = bytes.fromhex(CLUSTER_ID)
NAMES: Final = ("alpha", "beta", "gamma")
INCS: Final = tuple(bytes((number,)) * 16 for number in range(8))
OURS: Final = b"o" * 16
NONCE: Final = b"n" * seal.NONCE_SIZE


class Sink:
    """Receives the events that the UDP port accepts."""

    def __init__(self) -> None:
        self.events: list[Event] = []

    @property
    def is_crowded(self) -> bool:
        """Return False: there is always room."""
        return False

    def put_local(self, event: Event) -> None:
        """Is never called: local events do not come by UDP."""
        raise AssertionError(f"{event} is no word of a peer")

    def put_peer(self, event: MessageReceived) -> bool:
        """Record the event."""
        self.events.append(event)
        return True


class Port:
    """The UDP port of alpha without its socket; it knows one process of beta."""

    def __init__(self) -> None:
        plan = plan_for("alpha", NAMES, 9000)
        self._sink = Sink()
        self._refusals = RefusalCounter(lambda: 0)
        self._paths = DatagramPaths(plan, Secret(AUTHKEY), OURS, lambda: 0)
        self._port = Datagrams(
            plan, Secret(AUTHKEY), self._sink, self._refusals, self._paths, lambda: 0
        )
        self._paths.start_session("beta", INCS[0])
        self._beta = self._paths.to("beta")
        assert self._beta.session is not None
        self._session = self._beta.session
        self._fresh()

    def take(self, datagram: bytes) -> list[Event]:
        """Return the events that a datagram causes; a refused one must be counted, without effect.

        The state is restored each time, so every datagram is tested as if it were the first.
        """
        self._sink.events.clear()
        before, state = self._refused(), self._state()
        self._port.receive(datagram, "127.0.0.2")
        believed = list(self._sink.events)
        if not believed:
            assert self._refused() - before == 1, "neither believed nor counted"
        self.is_changed = self._state() != state
        if self.is_changed:
            self._fresh()
        return believed

    def take_probe(self, datagram: bytes) -> bool:
        """Return whether a datagram is accepted as a link probe, which this node then answers."""
        health = self._beta.health = LinkHealth(10**9)
        probed: list[str] = []
        self._port.on_probe = probed.append
        before, state = self._refused(), self._state()
        self._port.receive(datagram, "127.0.0.2")
        assert not self._sink.events, "a probe reached the election"
        assert self._state() == state, "a probe changed the state of the lease rounds"
        assert len(probed) + self._refused() - before == 1, "neither accepted nor counted"
        assert health.is_supported == bool(probed), "a refused probe changed the state of a link"
        self._beta.second_endpoint = ("127.0.1.2", 9000)
        self._port.send_probes(self._beta, 1)  # without a socket, they are only sealed
        return bool(probed)

    def _fresh(self) -> None:
        self._beta.selector = TransportSelector(10**9)
        self._beta.session = self._session
        self._beta.sessions = {self._session.tag: self._session}
        self._paths._tags[self._session.tag] = self._beta

    def _refused(self) -> int:
        return sum(tally.count for tally in self._refusals._tallies.values())

    def _state(self) -> tuple[object, ...]:
        beta, selector = self._beta, self._beta.selector
        return (
            beta.inc,
            beta.session,
            selector.received,
            selector.sent,
            selector._window.newest,
            len(selector._seen),
        )


def is_will(event: Event) -> bool:
    """Return whether an exit release may cause this event."""
    return (
        isinstance(event, MessageReceived)
        and event.peer in NAMES[1:]
        and isinstance(event.message, Release)
        and event.message.gone
        and event.message.tenure == (event.peer, event.inc, GONE_NO)
    )


def exit_releases() -> Target:
    """Fuzz authenticated exit releases: a node with the right key may still be buggy."""
    port = Port()
    ciphers = {
        inc: ChaCha20Poly1305(seal.derive(AUTHKEY, "will", CLUSTER, context=inc)) for inc in INCS
    }
    mutate = Mutator(
        [
            sample(encode(seal.exit_release(node, INCS[0])))
            for node in ("beta", "gamma", "alpha", "x")
        ],
        [part for part in POOL if len(part) < seal.EXIT_RELEASE_SIZE_MAX],
        damage=0.1,
    )

    def make(rng: Random) -> bytes:
        inc = INCS[0] if rng.random() < 0.8 else pick(INCS, rng)
        head = seal._EXIT_RELEASE_HEAD.pack(seal.EXIT_RELEASE_VERSION, 0, inc)
        return head + NONCE + ciphers[inc].encrypt(NONCE, mutate(rng)[:300], head)

    def judge(data: bytes) -> int:
        believed = port.take(data)
        if not believed:
            assert not port.is_changed, "a refused will changed what is known"
            return PAST if len(data) <= seal.EXIT_RELEASE_SIZE_MAX else REFUSED
        assert len(believed) == 1, "one datagram, several events"
        assert is_will(believed[0]), f"a datagram of wills became {believed[0]}"
        return VALID

    return Target("wills", make, judge, past_min=80, valid_min=1)


def rounds() -> Target:
    """Datagrams sealed by a known process: only messages that may come by UDP are accepted."""
    port = Port()
    beta = DatagramSession(AUTHKEY, CLUSTER, INCS[0], OURS)
    samples = [sample(encode(message, 5)) for message in (*FULL, *BARE)]
    spoken = [sample(encode(message, 5)) for message in FULL if type(message) in TWO_WAYS]
    mutate = Mutator(
        [*samples, *spoken * 3], [part for part in POOL if len(part) < 900], damage=0.1
    )
    numbers = (1, 2, 63, 64, 65, 2**32, 2**63, 2**64 - 1)
    acknowledged = (0, 1, 2**63, 2**64 - 1)

    def make(rng: Random) -> bytes:
        payload = mutate(rng)[:PAYLOAD_SIZE_MAX]
        return beta.seal(pick(numbers, rng), pick(acknowledged, rng), payload)

    def judge(data: bytes) -> int:
        believed = port.take(data)
        if not believed:
            return PAST if port.is_changed else REFUSED
        assert len(believed) == 1, "one datagram, several events"
        (event,) = believed
        assert isinstance(event, MessageReceived)
        assert (event.peer, event.inc) == ("beta", INCS[0]), "somebody else is believed"
        assert type(event.message) in TWO_WAYS, f"{event.message} by datagram"
        return VALID

    return Target("rounds", make, judge, past_min=80, valid_min=3)


def unsealed() -> Target:
    """Fuzz datagrams from unknown senders: only authentic ones may be accepted."""
    port = Port()
    beta = DatagramSession(AUTHKEY, CLUSTER, INCS[0], OURS)
    beacon = encode(next(message for message in FULL if isinstance(message, Beacon)), 3)
    genuine = [
        seal.seal_exit_release(AUTHKEY, CLUSTER, node, inc, NONCE) for inc in INCS for node in NAMES
    ]
    genuine += [beta.seal(number, 0, beacon) for number in range(1, 25)]
    others = [seal.seal_exit_release(bytes(32), CLUSTER, "beta", INCS[0], NONCE)]
    others += [seal.seal_exit_release(AUTHKEY, bytes(32), "beta", INCS[0], NONCE)]
    for strange in (
        DatagramSession(bytes(32), CLUSTER, INCS[0], OURS),
        DatagramSession(AUTHKEY, bytes(32), INCS[0], OURS),
        DatagramSession(AUTHKEY, CLUSTER, INCS[1], OURS),
        DatagramSession(AUTHKEY, CLUSTER, INCS[0], INCS[2]),
        DatagramSession(AUTHKEY, CLUSTER, OURS, INCS[0]),
    ):
        others.append(strange.seal(1, 0, beacon))
    # The sender has seen the tag of the session, but does not have the key.
    others += [data[:18] + bytes(len(data) - 18) for data in genuine[-3:]]
    known = frozenset(genuine)

    def make(rng: Random) -> bytes:
        chance = rng.random()
        if chance < 0.05:
            return pick(genuine, rng)
        if chance < 0.25:
            return pick((b"", b"\x01\0", b"\x81\0"), rng) + noise(rng, 300)
        if chance < 0.4:
            return pick(others, rng)
        if chance < 0.5:
            return pick(genuine, rng)[:18] + pick(genuine, rng)[18:]
        return damaged(pick(genuine, rng), rng)

    def judge(data: bytes) -> int:
        believed = port.take(data)
        if believed:
            assert data in known, "believed without our seal"
            return VALID
        assert not port.is_changed or data in known, "not believed, and it changed what is known"
        return PAST if data[:2] in {b"\x01\0", b"\x81\0"} and len(data) > 46 else REFUSED

    return Target("unsealed", make, judge, past_min=40, valid_min=1)


def link_probes() -> Target:
    """Link probes with extreme numbers, and damaged ones: only authentic ones may be accepted."""
    port = Port()
    beta = DatagramSession(AUTHKEY, CLUSTER, INCS[0], OURS)
    genuine = [
        beta.seal_probe(LinkProbe(round_no, link, received))
        for round_no in (0, 1, 2, 2**32, 2**63 - 1)
        for link in (FIRST_LINK, SECOND_LINK)
        for received in ((0, 0), (1, 0), (0, 2**63), (2**64 - 1, 2**64 - 1))
    ]
    probe = LinkProbe(1, SECOND_LINK, (1, 1))
    others = [
        DatagramSession(bytes(32), CLUSTER, INCS[0], OURS).seal_probe(probe),
        DatagramSession(AUTHKEY, CLUSTER, INCS[1], OURS).seal_probe(probe),
        DatagramSession(AUTHKEY, CLUSTER, OURS, INCS[0]).seal_probe(probe),
        genuine[0][:1] + beta.seal(3, 1, bytes(8))[1:],  # a lease round of the same size
    ]
    known = frozenset(genuine)

    def make(rng: Random) -> bytes:
        chance = rng.random()
        if chance < 0.2:
            return pick(genuine, rng)
        if chance < 0.3:
            return pick(others, rng)
        if chance < 0.5:
            return pick(genuine, rng)[:18] + pick(genuine, rng)[18:]
        return damaged(pick(genuine, rng), rng)

    def judge(data: bytes) -> int:
        is_accepted = port.take_probe(data)
        assert is_accepted == (data in known), "accepted without our seal, or refused with it"
        if is_accepted:
            return VALID
        return REFUSED if probe_tag(data) is None else PAST

    return Target("link-probes", make, judge, past_min=40, valid_min=10)

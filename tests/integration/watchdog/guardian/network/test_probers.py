"""What the guardian's probes send and report; with the real kernel."""

import contextlib
import socket
from collections.abc import Iterator
from dataclasses import replace

import pytest

from harness.deadlines import until
from tests.integration.namespaces import ip, private_cable
from tests.integration.plans import changed, plan_for
from watchdog.child.packets import ASK_NONE, ProbeGateway, RivalSeen, VipAnswered
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.network import arp
from watchdog.guardian.network import gateway_prober as gateway_frames
from watchdog.guardian.network.gateway_prober import GatewayProber
from watchdog.guardian.network.prober import VipProber
from watchdog.guardian.network.vip import VipSet, packed_of
from watchdog.guardian.rules import actions as act
from watchdog.plan.model import VipPlan
from watchdog.timing import clock
from watchdog.timing.instant import MS

pytestmark = pytest.mark.needs("network_namespaces", "raw_sockets")
VIPS = tuple(VipPlan(f"v{n}", f"10.77.1.{n}", 16, 4, "v0") for n in range(1, 11))
PACKED = [packed_of(vip) for vip in VIPS]
PLAN = changed(replace(plan_for("a", ["a", "b"], 9000), vips=VIPS), gateway=("10.77.0.1",))
OWN, PEER = bytes.fromhex("020000000000"), bytes.fromhex("02aabbccddee")
ETH_ALL = 3


class Cable:
    """The far end of the VIPs' interface, and the loop of the guardian at the near end."""

    def __init__(self, far: socket.socket) -> None:
        self.far = far
        self.loop = EventLoop()
        self.log = GuardianLog(2, is_json=False, node="a")
        self.fed: list[act.Input] = []

    def take_fed(self, count: int) -> list[act.Input]:
        def turn() -> bool:
            self.loop.turn(clock.now().boot_ns + MS, lambda: None)
            return len(self.fed) >= count

        until(f"{count} results", turn, 10)
        taken, self.fed[:] = self.fed[:], []
        return taken

    def take_frames(self, ether_type: int) -> list[bytes]:
        frames = []
        with contextlib.suppress(BlockingIOError):
            while True:
                frames.append(self.far.recv(2048, socket.MSG_DONTWAIT))
        return [one for one in frames if one[6:14] == OWN + ether_type.to_bytes(2)]


@pytest.fixture
def cable() -> Iterator[Cable]:
    with private_cable(), socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0) as far:
        far.bind(("v1", ETH_ALL))
        yield Cable(far)


@contextlib.contextmanager
def gateway_prober(cable: Cable, epoch: int) -> Iterator[GatewayProber]:
    prober = GatewayProber(PLAN, cable.loop, cable.log, cable.fed.append, lambda: epoch)
    try:
        prober.send(ProbeGateway(0, ASK_NONE, 3), has_vips=bool(epoch))
        yield prober
    finally:
        prober.follow(replace(PLAN, vips=()))


def test_a_holder_reports_and_answers_a_rival_but_not_its_own_frame(cable: Cable) -> None:
    own = gateway_frames.holder_frame(OWN, PACKED[0], 7, 3)
    with gateway_prober(cable, epoch=7):
        assert cable.take_frames(gateway_frames.ETH_HOLDER) == [own]
        for frame in (own, gateway_frames.holder_frame(PEER, PACKED[0], 9, 2)):
            cable.far.send(frame)
        assert cable.take_fed(1) == [act.ProbeAnswered(RivalSeen(9, 2))]
        assert cable.take_frames(gateway_frames.ETH_HOLDER) == [own]


def test_a_repeated_frame_of_another_holder_is_reported_again(cable: Cable) -> None:
    answer = act.ProbeAnswered(VipAnswered(f"10.77.1.1 at {PEER.hex(':')}", has_vips=False))
    with gateway_prober(cable, epoch=0):
        for _ in range(2):
            cable.far.send(gateway_frames.holder_frame(PEER, PACKED[0], 9, 2))
            assert cable.take_fed(1) == [answer]


def test_a_holder_passes_on_the_claim_of_a_machine_that_answers_for_its_vip(cable: Cable) -> None:
    answer = VipAnswered(f"10.77.1.1 at {PEER.hex(':')}", has_vips=True)
    claim = arp.key_of(arp.VipClaim(PEER, PACKED[0]))
    reply = bytes.fromhex("08060001080006040002") + PEER + PACKED[0] + OWN + bytes(4)
    with gateway_prober(cable, epoch=7):
        cable.far.send(OWN + PEER + reply)
        assert cable.take_fed(1) == [act.ProbeAnswered(answer, claim)]


def test_a_holder_probes_its_vips_in_rotation_and_always_those_in_conflict(cable: Cable) -> None:
    def asked(held_epoch: int) -> list[bytes]:
        prober.start(1, 2, held_epoch=held_epoch)
        cable.take_fed(1)
        return sorted(frame[38:42] for frame in cable.take_frames(arp.ETH_ARP))

    with contextlib.closing(VipSet.unwatched(VIPS)) as vips:
        prober = VipProber(lambda: PLAN, vips, cable.loop, cable.log, cable.fed.append)
        assert asked(7) == sorted(2 * PACKED)
        for part in (PACKED[:4], PACKED[4:8], PACKED[8:]):
            assert asked(7) == sorted(2 * part)
        prober.on_claim("", arp.VipClaim(PEER, PACKED[9]))
        assert asked(7) == sorted(2 * [*PACKED[:4], PACKED[9]])
        assert set(asked(0)) == set(PACKED)


def test_an_ignored_claim_is_skipped_for_one_probe_unless_it_is_for_the_probed_vip(
    cable: Cable,
) -> None:
    first, second, third = (arp.VipClaim(PEER, packed) for packed in PACKED[:3])

    def reported() -> list[str]:
        prober.send(ProbeGateway(0, ASK_NONE, 3), has_vips=False)
        for claim in (first, second, third):
            prober.on_claim(claim)
        return [one.answer.detail.split()[0] for one in cable.take_fed(1)]

    with gateway_prober(cable, epoch=0) as prober:
        prober.ignore((arp.key_of(first), arp.key_of(second)))
        assert reported() == ["10.77.1.1", "10.77.1.3"]
        assert reported() == ["10.77.1.1", "10.77.1.2", "10.77.1.3"]


def test_a_request_for_a_neighbour_never_names_a_vip_and_is_answered_once(cable: Cable) -> None:
    router = socket.inet_aton("10.77.0.1")
    ip("address add 10.77.1.1/16 dev v0")
    vips = VipSet(VIPS, cable.loop.watch, cable.loop.forget, lambda *_: cable.fed.append("claim"))
    with contextlib.closing(vips):
        for asked in ("v0 10.77.0.1", "v0 10.77.1.2", "v1 10.77.0.1", "v0 fd77::1", "v0 x"):
            vips.probe_neighbour(*asked.split(), lambda: cable.fed.append("answer"))
        assert cable.take_frames(arp.ETH_ARP) == [arp.probe(OWN, router)]
        for packed in (router, router, PACKED[0]):
            cable.far.send(arp.announcements(PEER, packed)[1])
        assert cable.take_fed(2) == ["answer", "claim"]

"""Packets of the socketpair: each is decoded to what was encoded, and bad ones are refused."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from watchdog.child.packets import (
    CLAIMS_MAX,
    PACKET_SIZE_MAX,
    REASON_SIZE,
    AbortConnections,
    AddressResolved,
    ArmExitRelease,
    CheckReady,
    ContenderSeen,
    Deescalate,
    Escalate,
    Escalated,
    Extend,
    ExtendRefused,
    ExternalState,
    GatewayAnswered,
    HookEnded,
    IgnoreClaims,
    NeighbourAnswered,
    NodeUp,
    Notify,
    Off,
    OffFailed,
    OpenRound,
    PacketError,
    ProbeFinished,
    ProbeGateway,
    ProbeNeighbour,
    ProbeVip,
    ReadyChecked,
    Reannounce,
    RequestEnded,
    ResolveAddress,
    RestartEnded,
    RestartWanted,
    RivalSeen,
    RoundOpened,
    ServerFound,
    StateReported,
    TickleConnections,
    ToGuardian,
    ToNode,
    VipAnswered,
    VipClaims,
    Warned,
    Welcome,
    pack,
    unpack_from_keeper,
    unpack_from_lifecheck,
    unpack_to_guardian,
    unpack_to_keeper,
    unpack_to_lifecheck,
    unpack_to_node,
)
from watchdog.timing.instant import Instant

S = Instant(2**63, 2**63 + 1)
TO_GUARDIAN: list[ToGuardian] = [
    NodeUp(bytes(range(16))),
    OpenRound(1, 2),
    Extend(1, 2, 3, 4, S),
    Escalate(1, 2, 3, 4, S),
    Deescalate(9, "lease ended"),
    ArmExitRelease(b"\x01sealed\x00", (("10.0.0.1", 9000), ("fe80::1", 65535))),
    ArmExitRelease(b"x" * 256, tuple(("1" * 48, 1) for _ in range(127))),
    ProbeVip(1, 60),
    ProbeGateway(2**62, 1, 2**31 + 5),
    IgnoreClaims((bytes(range(22)),)),
    ProbeNeighbour("eth0", "fd77::1"),
    CheckReady(2),
    ResolveAddress(2**62, "eth0", "fd00::100", True, 150),
    Reannounce(),
    StateReported(2, 100),
    TickleConnections(bytes(range(36))),
    AbortConnections(bytes(1008)),
    Notify("STANDBY", "COORDINATOR", "", "alpha", 7, "election won"),
]
TO_NODE: list[ToNode | AddressResolved] = [
    Welcome(7, True),
    RoundOpened(1, 2),
    ExtendRefused(3),
    Escalated(4),
    Off(5),
    Off(5, "gate_shut; it woke 300 ms late"),
    OffFailed(6, "vip: still there"),
    HookEnded(7, True, ""),
    ProbeFinished(8, True, "10.0.0.100 is claimed by 02:00:00:00:00:01"),
    ReadyChecked(9, False, "hook /x: is not executable"),
    Warned("vip_was_gone", "1 of the VIPs"),
    GatewayAnswered(2**62),
    VipAnswered("10.0.0.100 at 02:00:00:00:00:01", True),
    NeighbourAnswered("eth0", "10.0.0.1"),
    ContenderSeen(5),
    ExternalState("0badcafe", 7, "here", True, "unknown", "HTTP 503", "wait"),
    AddressResolved(2**62, True, (bytes(range(22)),)),
    RivalSeen(1_700_000_000_000, 5),
    VipClaims(8, (bytes(range(22)), bytes(22))),
    VipClaims(9, (b"x" * 22,) * CLAIMS_MAX),
]


@pytest.mark.parametrize("packet", TO_GUARDIAN, ids=repr)
def test_packets_to_the_guardian_read_back(packet: ToGuardian) -> None:
    """The two ends are different processes."""
    data = pack(packet)
    assert len(data) <= PACKET_SIZE_MAX
    assert unpack_to_guardian(data) == packet


@pytest.mark.parametrize("packet", TO_NODE, ids=repr)
def test_packets_to_the_node_read_back(packet: ToNode) -> None:
    """The same in the other direction."""
    assert unpack_to_node(pack(packet)) == packet


def test_texts_are_cut_between_characters() -> None:
    """Half a character could not be decoded."""
    got = unpack_to_guardian(pack(Deescalate(1, "é" * REASON_SIZE)))
    assert got == Deescalate(1, "é" * (REASON_SIZE // 2))
    got = unpack_to_guardian(pack(Deescalate(1, "x" + "é" * REASON_SIZE)))
    assert got == Deescalate(1, "x" + "é" * ((REASON_SIZE - 1) // 2))


def test_a_packet_for_the_other_side_is_refused() -> None:
    """Otherwise a packet that a node sends back could become a command."""
    with pytest.raises(PacketError, match="not for the guardian"):
        unpack_to_guardian(pack(Off(1)))
    with pytest.raises(PacketError, match="not for the node"):
        unpack_to_node(pack(OpenRound(1, 1)))


def test_packets_of_lifecheck_read_back_and_only_at_its_own_socket() -> None:
    """A node process may not ask for a restart, and lifecheck may not give commands."""
    wanted, ended = RestartWanted(2**64 - 1, "c" * 63), RestartEnded(1, False, "exit code 1")
    assert unpack_from_lifecheck(pack(wanted)) == wanted
    assert unpack_to_lifecheck(pack(ended)) == ended
    for unpack, packet in (
        (unpack_to_guardian, wanted),
        (unpack_to_node, ended),
        (unpack_from_lifecheck, Deescalate(1, "")),
        (unpack_to_lifecheck, Off(1)),
        (unpack_from_lifecheck, ended),
    ):
        with pytest.raises(PacketError, match="is not for"):
            unpack(pack(packet))


def test_packets_of_the_keeper_read_back_and_only_at_its_own_socket() -> None:
    """Lifecheck may not say which server is killed."""
    found, ended = ServerFound(1, 2**22, True, False), RequestEnded(1, False, "it has ended")
    assert unpack_from_keeper(pack(found)) == found
    assert unpack_to_keeper(pack(ended)) == ended
    for unpack, packet in (
        (unpack_from_lifecheck, found),
        (unpack_to_guardian, found),
        (unpack_from_keeper, RestartWanted(1, "c")),
        (unpack_to_keeper, RestartEnded(1, True, "")),
    ):
        with pytest.raises(PacketError, match="is not for"):
            unpack(pack(packet))


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"", "empty packet"),
        (b"\x00", "unknown kind 00"),
        (pack(OpenRound(1, 2))[:-1], "OpenRound of 17 bytes"),
        (pack(OpenRound(1, 2)) + b"\0", "OpenRound of 19 bytes"),
        (
            pack(ArmExitRelease(b"", ())).replace(b"\x06\0\x00\x00", b"\x06\0\x01\x01", 1),
            "will of 257",
        ),
        (
            pack(ArmExitRelease(b"", ()))[:260] + b"\x80" + pack(ArmExitRelease(b"", ()))[261:],
            "128 addresses",
        ),
        (pack(Deescalate(1, ""))[:-1] + b"\xff", "not UTF-8"),
        (b"\x02\x03" + pack(OpenRound(1, 2))[2:], "has 3 in its reserved byte"),
    ],
)
def test_an_impossible_packet_is_refused(data: bytes, words: str) -> None:
    """Its sender has a bug, so no part of it may be used."""
    with pytest.raises(PacketError, match=words):
        unpack_to_guardian(data)


def test_a_flag_is_zero_or_one() -> None:
    """Any other value is an error."""
    with pytest.raises(PacketError, match="flag of 2"):
        unpack_to_node(pack(Welcome(1, True))[:-1] + b"\x02")


@given(st.binary(max_size=PACKET_SIZE_MAX))
def test_garbage_raises_only_packet_error(data: bytes) -> None:
    """A node process with a bug must not crash the guardian."""
    for unpack in (
        unpack_to_guardian,
        unpack_to_node,
        unpack_from_lifecheck,
        unpack_to_lifecheck,
        unpack_from_keeper,
        unpack_to_keeper,
    ):
        try:
            unpack(data)
        except PacketError:
            continue


@pytest.mark.parametrize(
    "packet",
    [NodeUp(b"short"), ArmExitRelease(b"x" * 257, ()), ArmExitRelease(b"", (("h", 1),) * 128)],
    ids=["incarnation", "will", "addresses"],
)
def test_an_invalid_field_fails_an_assertion_when_packing(packet: ToGuardian) -> None:
    """It fails before anything is sent."""
    with pytest.raises(AssertionError):
        pack(packet)

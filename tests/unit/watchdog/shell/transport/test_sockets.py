"""Limits on connections that are not authenticated yet."""

from watchdog.shell.transport.sockets import PER_ADDRESS_MAX, TOTAL_MAX, HandshakeLimiter


def test_one_address_gets_four_slots() -> None:
    """One host must not be able to take all slots."""
    admission = HandshakeLimiter(["10.0.0.2"])
    assert [admission.admit("10.9.9.9") for _ in range(5)] == [True] * 4 + [False]
    admission.release("10.9.9.9")
    assert admission.admit("10.9.9.9")


def test_a_flood_from_non_members_leaves_the_members_their_slots() -> None:
    """A member must be able to return during a flood."""
    members = ["10.0.0.2", "10.0.0.3"]
    admission = HandshakeLimiter(members)
    admitted = sum(admission.admit(f"10.8.{n // 200}.{n % 200}") for n in range(10_000))
    assert admitted == TOTAL_MAX - PER_ADDRESS_MAX * len(members)
    assert all(admission.admit(member) for member in members for _ in range(PER_ADDRESS_MAX))
    assert admission.total == TOTAL_MAX


def test_slots_are_freed_when_connections_close() -> None:
    """Otherwise no connection would be accepted after a while."""
    admission = HandshakeLimiter([])
    for _ in range(1000):
        assert admission.admit("10.9.9.9")
        admission.release("10.9.9.9")
    assert admission.total == 0


def test_a_non_member_that_becomes_a_member_frees_its_slots() -> None:
    """It may be in its handshake when it is added."""
    members = [f"10.0.0.{number}" for number in range(1, 16)]
    admission = HandshakeLimiter(members)
    assert all(admission.admit("10.0.1.1") for _ in range(4))
    assert not admission.admit("10.0.1.2")
    admission.reserve_for([*members, "10.0.1.1"])
    admission.release("10.0.1.1")
    assert sum(admission.admit(f"10.0.2.{number}") for number in range(9)) == 4

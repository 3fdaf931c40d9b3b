"""The gate's tables in a real kernel, in a network of their own."""

import errno
import subprocess
import time
from collections.abc import Iterator

import pytest

from tests.integration.namespaces import private_network
from watchdog.guardian.network import gate, nft_codec, ruleset
from watchdog.guardian.network.gate import NftSocket
from watchdog.plan.model import VipPlan

pytestmark = pytest.mark.needs("network_namespaces", "nftables")
VIPS = (VipPlan("a", "10.8.0.100", 24, 4, "lo"), VipPlan("b", "fd00::100", 64, 6, "lo"))
WIRED = (VipPlan("a", "10.8.0.100", 24, 4, "v0"), VipPlan("b", "fd00::100", 64, 6, "v1"))
NAME = "quorumdog_test"
LEASE_MS, TICKET_MS = 59_900, 120_000
"""Timeouts that do not expire during a test."""


@pytest.fixture
def kernel() -> Iterator[NftSocket]:
    """Return an nf_tables socket in a private network namespace."""
    with private_network():
        made = NftSocket()
        yield made
        made.close()


@pytest.fixture
def made(kernel: NftSocket) -> gate.GateTables:
    """New tables, closed."""
    found = gate.GateTables(NAME, VIPS, kernel)
    found.make()
    return found


@pytest.fixture
def wired(kernel: NftSocket) -> gate.GateTables:
    """Tables for two interfaces that can be deleted, with a lease."""
    add_wire()
    found = gate.GateTables(NAME, WIRED, kernel)
    found.make()
    found.open(1, 1, TICKET_MS)
    assert found.arm(1, 1, 600_000) == gate.GateResult("")
    return found


def link(words: str) -> None:
    """Run ip link."""
    subprocess.run(["ip", "link", *words.split()], check=True)


def add_wire() -> None:
    """Create both interfaces. If one end is deleted, so is the other."""
    link("add v0 type veth peer name v1")


def nft(words: str) -> str:
    """Run nft, and return its output."""
    command = ["nft", *words.split()]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def has_lease() -> bool:
    """True if every table has a lease, False if none has."""
    found = nft("list ruleset").count("timeout 59s900ms")
    assert found in {0, 3}
    return found == 3


def test_a_ticket_opens_the_gate_only_once(made: gate.GateTables) -> None:
    assert not has_lease()
    assert made.open(1, 1, TICKET_MS) == gate.GateResult("")
    assert made.arm(1, 1, LEASE_MS) == gate.GateResult("")
    assert has_lease()
    again = made.arm(1, 1, LEASE_MS)
    assert again == gate.GateResult("the ticket of round 1 has expired or was spent")
    assert has_lease()


def test_only_the_ticket_of_that_round_and_tenure_arms(made: gate.GateTables) -> None:
    """Other tickets may exist."""
    made.open(2, 7, TICKET_MS)
    for no, number in ((2, 8), (1, 7), (7, 2)):
        assert made.arm(no, number, LEASE_MS).why
    assert not has_lease()
    assert not made.arm(2, 7, LEASE_MS).why


def test_an_expired_ticket_arms_nothing(made: gate.GateTables) -> None:
    """The kernel's clock decides."""
    made.open(1, 1, 20)
    time.sleep(0.1)
    assert "expired" in made.arm(1, 1, LEASE_MS).why
    assert not has_lease()


def test_a_ticket_with_the_same_number_replaces_the_old_one(made: gate.GateTables) -> None:
    """A new node process restarts its round numbers."""
    made.open(1, 1, 50)
    assert made.open(1, 1, TICKET_MS) == gate.GateResult("")
    time.sleep(0.15)
    assert not made.arm(1, 1, LEASE_MS).why
    assert made.arm(1, 1, LEASE_MS).why


def test_a_renewal_adds_the_ticket_of_the_next_round(
    made: gate.GateTables, kernel: NftSocket
) -> None:
    """Each in one transaction. The ticket arms once, within its own timeout."""
    made.open(1, 1, TICKET_MS)
    first = gate.generation(kernel.ask(gate.GENERATION))
    for number in (1, 2, 3):
        assert made.arm(1, number, LEASE_MS, number + 1, TICKET_MS) == gate.GateResult("")
        assert made.arm(1, number, LEASE_MS).why
    assert gate.generation(kernel.ask(gate.GENERATION)) == first + 3
    assert made.arm(1, 4, LEASE_MS, 5, 20) == gate.GateResult("")
    time.sleep(0.1)
    assert "expired" in made.arm(1, 5, LEASE_MS).why


def test_a_renewal_that_is_refused_puts_no_ticket(made: gate.GateTables) -> None:
    assert made.arm(1, 1, LEASE_MS, 2, TICKET_MS).why
    assert made.arm(1, 2, LEASE_MS).why
    assert not has_lease()


def test_closing_deletes_lease_and_tickets_and_is_idempotent(made: gate.GateTables) -> None:
    for number in (1, 2, 3):
        made.open(1, number, TICKET_MS)
    made.arm(1, 1, LEASE_MS)
    for _ in range(2):
        assert made.close() == gate.GateResult("")
        assert not has_lease()
    assert made.arm(1, 2, LEASE_MS).why


def expires_ms(kernel: NftSocket) -> list[int]:
    """The remaining time of the lease in each table."""
    found = []
    for family in (nft_codec.INET, nft_codec.ARP, nft_codec.NETDEV):
        (answer,) = kernel.ask(ruleset.question(NAME, family))
        listed = nft_codec.only(nft_codec.parse(answer.attributes), 3)
        element = nft_codec.parse(nft_codec.parse(listed)[0][1])
        found.append(nft_codec.number(nft_codec.only(element, 5)))
    return found


def test_every_renewal_restarts_the_timeout_in_all_tables(
    made: gate.GateTables, kernel: NftSocket
) -> None:
    made.open(1, 1, TICKET_MS)
    made.arm(1, 1, 600_000)
    for number, timeout_ms in ((2, 600_000), (3, 500_000)):
        time.sleep(0.5)
        before = expires_ms(kernel)
        made.open(1, number, TICKET_MS)
        made.arm(1, number, timeout_ms)
        after = expires_ms(kernel)
        for old, new in zip(before, after, strict=True):
            assert old - (600_000 - timeout_ms) < new <= timeout_ms


def test_the_first_lease_of_an_escalation_is_read_back(made: gate.GateTables) -> None:
    """Here it is deleted in between, so the kernel does not have what it has acknowledged."""
    made.open(1, 1, TICKET_MS)
    transact = made._transact

    def transact_and_lose(how: ruleset.BatchTemplate) -> None:
        transact(how)
        nft(f"flush set arp {NAME} lease")

    made._transact = transact_and_lose  # type: ignore[method-assign]
    assert "does not read back from arp" in made.arm(1, 1, LEASE_MS).why


def test_a_check_needs_one_query_if_no_other_program_changed_rules(
    made: gate.GateTables,
) -> None:
    """Our own renewals do not count as changes. Those of others cause a full comparison."""
    asked: list[nft_codec.NftRequest] = []
    ask = made._kernel.ask

    def counted(request: nft_codec.NftRequest) -> list[nft_codec.NftReply]:
        asked.append(request)
        return ask(request)

    made._kernel.ask = counted  # type: ignore[method-assign]
    for number in range(1, 4):
        made.open(1, number, TICKET_MS)
        made.arm(1, number, LEASE_MS)
        made.arm(1, number, LEASE_MS)
    asked.clear()
    assert made.check() == gate.GateResult("")
    assert len(asked) == 1
    nft("add table inet foreign")
    assert made.check() == gate.GateResult("")
    assert len(asked) > 10
    asked.clear()
    assert made.check() == gate.GateResult("")
    assert len(asked) == 1
    assert has_lease()


def test_an_interface_recreated_between_two_checks_is_noticed(
    wired: gate.GateTables,
) -> None:
    """Its chains may have been deleted with it, which does not change the generation."""
    link("del v0")
    add_wire()
    assert wired.check().remade == "interface v0 has gone and come back; it was recreated, closed"
    assert "timeout 600s" not in nft("list ruleset")
    assert wired.check() == gate.GateResult("")


def test_a_missing_interface_recreates_the_tables_only_once(wired: gate.GateTables) -> None:
    """And once more when it is back.

    A gate that was created again at every check would never open.
    """
    link("del v0")
    assert "interface v0 has gone" in wired.check().remade
    for number in range(2, 5):
        assert wired.check() == gate.GateResult("")
        wired.open(1, number, TICKET_MS)
        assert wired.arm(1, number, 600_000) == gate.GateResult("")
    add_wire()
    assert "interface v0 has come" in wired.check().remade
    assert wired.check() == gate.GateResult("")
    assert nft(f"list table netdev {NAME}").count("devices = { v0, v1 }") == 2


def test_a_renamed_interface_counts_as_missing(wired: gate.GateTables) -> None:
    """The configuration has its old name. The chains of other interfaces stay."""
    link("set v0 name other0")
    assert "interface v0 has gone" in wired.check().remade
    assert wired.check() == gate.GateResult("")
    assert nft(f"list table netdev {NAME}").count('device "v1"') == 2


def test_a_foreign_rule_change_is_noticed_after_a_redundant_close(made: gate.GateTables) -> None:
    """A transaction without a change does not raise the generation.

    If it were counted, it would hide a change by another program.
    """
    assert made.close() == gate.GateResult("")
    nft(f"delete chain netdev {NAME} egress")
    assert "its netdev chain egress is gone" in made.check().remade
    assert made.close() == gate.GateResult("")
    nft("add table inet foreign")
    assert made.check() == gate.GateResult("")


def test_a_foreign_rule_change_is_noticed_after_a_refused_transaction(
    made: gate.GateTables,
) -> None:
    """Refused transactions do not raise the generation either."""
    for _ in range(2):
        made.open(1, 1, TICKET_MS)
    for number in (2, 3):
        assert made.arm(1, number, LEASE_MS).why
    nft(f"delete chain netdev {NAME} egress")
    assert "its netdev chain egress is gone" in made.check().remade


def test_the_error_for_tables_that_cannot_be_created_names_the_reason(kernel: NftSocket) -> None:
    """The error is repeated at every check until it works."""
    found = gate.GateTables(NAME, VIPS, kernel)
    found.make()
    families, found._families = found._families, ()
    nft("flush ruleset")
    too_long = "x" * 300
    found._table = too_long
    outcome = found.check()
    assert "cannot be recreated" in outcome.why
    assert "inet table" in outcome.why
    assert found.check().why
    found._table, found._families = NAME, families
    assert found.check().remade
    assert found.check() == gate.GateResult("")


def test_the_gate_is_lost_only_after_five_failed_checks_in_a_row(
    made: gate.GateTables, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A program that changes rules all the time can delay a listing.

    The VIP must not move because of it.
    """

    def busy() -> str:
        raise OSError(errno.EAGAIN, "the rules change all the time")

    with monkeypatch.context() as patched:
        patched.setattr(made, "_missing", busy)
        seen = [made.check() for _ in range(gate.FAILED_CHECKS_MAX)]
    assert [one.is_lost for one in seen] == [False] * (gate.FAILED_CHECKS_MAX - 1) + [True]
    assert all("change all the time" in one.why for one in seen)
    assert made.check() == gate.GateResult("")


def test_removal_deletes_all_tables_and_tolerates_missing_ones(
    made: gate.GateTables, kernel: NftSocket
) -> None:
    nft(f"delete table arp {NAME}")
    nft("add table ip foreign")
    made.remove()
    assert nft("list tables") == "table ip foreign\n"
    made.remove()
    kernel.close()


def test_a_transaction_refused_for_another_reason_is_reported(made: gate.GateTables) -> None:
    """With the kernel's error. The tables are not created again."""

    def refuse(how: ruleset.BatchTemplate) -> None:
        raise OSError(errno.ENOBUFS, "No buffer space available")

    made._transact = refuse  # type: ignore[method-assign]
    for outcome in (made.open(1, 1, LEASE_MS), made.arm(1, 1, LEASE_MS), made.close()):
        assert outcome == gate.GateResult("nf_tables: No buffer space available")

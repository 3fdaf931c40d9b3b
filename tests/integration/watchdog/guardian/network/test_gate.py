"""The gate's thread replies to every request in order, and the caller never blocks."""

import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from types import FrameType

import pytest

from tests.integration.namespaces import private_network
from tests.support import readable
from watchdog.guardian.network import gate, ruleset
from watchdog.guardian.network.gate import Gate, NftSocket
from watchdog.guardian.rules import actions as act
from watchdog.plan.model import VipPlan
from watchdog.timing.instant import MS

pytestmark = pytest.mark.needs("network_namespaces", "nftables")
VIPS = (VipPlan("a", "10.8.0.100", 24, 4, "lo"), VipPlan("b", "fd00::100", 64, 6, "lo"))
PATIENCE_S = 10.0
RENEWALS = 100


@pytest.fixture
def made() -> Iterator[Gate]:
    """Return a gate in a private network namespace."""
    with private_network():
        found = Gate(VIPS, "test", "normal")
        yield found
        found.destroy()


def answers(made: Gate, count: int) -> list[act.Input]:
    """Wait for the next answers."""
    found: list[act.Input] = []
    end = time.monotonic() + PATIENCE_S
    while len(found) < count:
        assert readable(max(0.0, end - time.monotonic()), made.fd), found
        made.read_replies(found.append)
    return found


def listed() -> str:
    """All rules in the kernel."""
    command = ["nft", "list", "ruleset"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def test_the_gate_acknowledges_ticket_and_lease_requests(made: Gate) -> None:
    made.open_ticket(1, 1, 5000 * MS)
    assert answers(made, 1) == [act.TicketOpened(1, 1, True, "")]
    made.arm(1, 1, 59_900 * MS + 999_999)
    assert answers(made, 1) == [act.GateArmed(1, 1, True, "")]
    assert listed().count("timeout 59s900ms") == 3
    made.close_lease()
    made.open_ticket(1, 2, 5000 * MS)
    answers(made, 1)
    assert "timeout 59s900ms" not in listed()
    made.read_replies(lambda answer: pytest.fail(f"nobody asked for {answer}"))


@pytest.mark.parametrize("timeout_ns", [0, 9 * MS, 601_000 * MS, -1])
def test_a_timeout_out_of_range_is_refused(made: Gate, timeout_ns: int) -> None:
    """With timeout 0 the element would stay for ever."""
    made.open_ticket(1, 1, timeout_ns)
    made.arm(1, 2, timeout_ns)
    found = {type(answer): answer for answer in answers(made, 2)}
    for kind in (act.TicketOpened, act.GateArmed):
        assert "out of range" in found[kind].why  # type: ignore[union-attr]


class Stuck:
    """Blocks the gate's thread in its next transaction, as a program that loads rules would."""

    def __init__(self, made: Gate) -> None:
        self._through = threading.Event()
        self._is_in = threading.Event()
        self._transact = made._tables._transact
        made._tables._transact = self._wait  # type: ignore[method-assign]
        made.open_ticket(1, 1, 5000 * MS)
        assert self._is_in.wait(PATIENCE_S)

    def _wait(self, how: ruleset.BatchTemplate) -> None:
        self._is_in.set()
        assert self._through.wait(PATIENCE_S)
        self._transact(how)

    def let_go(self) -> None:
        """Let this transaction and all later ones continue."""
        self._through.set()


def test_no_call_waits_while_the_kernel_is_blocked(made: Gate) -> None:
    """Closing comes before all waiting jobs, and refuses them in order."""
    stuck = Stuck(made)
    for number in (2, 3):
        made.open_ticket(1, number, 5000 * MS)
        made.arm(1, number - 1, 900 * MS)
    made.check()
    made.close_lease()
    made.open_ticket(1, 4, 5000 * MS)
    made.read_replies(lambda answer: pytest.fail(f"too early: {answer}"))
    stuck.let_go()
    found = answers(made, 6)
    opened = [(a.round, a.ok) for a in found if isinstance(a, act.TicketOpened)]
    armed = [(a.round, a.ok, a.why) for a in found if isinstance(a, act.GateArmed)]
    assert opened == [(1, True), (2, False), (3, False), (4, True)]
    closed = "the gate was closed meanwhile"
    assert armed == [(1, False, "round 2 was armed instead"), (2, False, closed)]


def test_destroying_a_gate_has_a_timeout(made: Gate, monkeypatch: pytest.MonkeyPatch) -> None:
    """The guardian must exit in time, even if the kernel is blocked."""
    monkeypatch.setattr(gate, "END_S", 0.1)
    stuck = Stuck(made)
    made.destroy()
    assert "quorumdog_test" in listed()
    stuck.let_go()
    monkeypatch.setattr(gate, "END_S", PATIENCE_S)
    made.destroy()
    assert listed() == ""
    made.destroy()
    made.open_ticket(1, 9, 5000 * MS)
    made.check()


def test_a_gate_that_was_created_again_is_reported_before_the_refused_lease(made: Gate) -> None:
    """So the guardian knows why the lease was refused."""
    made.open_ticket(1, 1, 5000 * MS)
    answers(made, 1)
    subprocess.run(["nft", "flush", "ruleset"], check=True)
    made.arm(1, 1, 900 * MS)
    checked, armed = answers(made, 2)
    assert isinstance(checked, act.GateChecked)
    assert checked.ok
    assert isinstance(armed, act.GateArmed)
    assert not armed.ok


def test_a_failure_of_the_thread_is_reported_as_a_lost_gate(
    made: Gate, monkeypatch: pytest.MonkeyPatch
) -> None:

    def fail() -> None:
        raise SystemExit

    monkeypatch.setattr(made._tables, "check", fail)
    made.check()
    (checked,) = answers(made, 1)
    assert checked == act.GateChecked(False, "the gate's thread has failed")


def thread_of(made: Gate) -> int:
    """The thread that runs code of a gate."""
    for ident, top in sys._current_frames().items():
        frame: FrameType | None = top
        while frame:
            if frame.f_code is Gate._serve.__code__ and frame.f_locals["self"] is made:
                return ident
            frame = frame.f_back
    raise AssertionError("the gate has no thread")


def test_a_signal_does_not_stop_the_thread(made: Gate) -> None:
    """The kernel may deliver a signal to any thread, mostly when a stopped guardian continues."""
    before = signal.signal(signal.SIGUSR1, lambda *_: None)
    try:
        made.open_ticket(1, 0, 5000 * MS)
        answers(made, 1)  # so that the other thread runs
        thread = thread_of(made)
        for number in range(1, 6):
            signal.pthread_kill(thread, signal.SIGUSR1)
            time.sleep(0.01)
            made.open_ticket(1, number, 5000 * MS)
            assert answers(made, 1) == [act.TicketOpened(1, number, True, "")]
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_a_failed_self_test_has_a_reason_and_leaves_nothing_behind(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with private_network():
        assert gate.trial(VIPS, "test") == ""
        assert listed() == ""
        monkeypatch.setattr(gate.GateTables, "arm", lambda *_: gate.GateResult(""))
        assert gate.trial(VIPS, "test") == "a spent ticket armed the gate again"
        assert listed() == ""
        monkeypatch.setattr(gate, "_TRIAL", "x" * 300)
        assert "inet table" in gate.trial(VIPS, "test")


def test_clearing_deletes_the_gate_and_self_test_tables_of_one_tag_only() -> None:
    with private_network():
        assert gate.clear("test") == ""
        for table in ("inet quorumdog_test", "netdev quorumdog_test_trial", "inet quorumdog_other"):
            subprocess.run(["nft", "add", "table", *table.split()], check=True)
        assert gate.clear("test") == ""
        assert listed().split()[:3] == ["table", "inet", "quorumdog_other"]


def test_a_ticket_and_a_renewal_take_one_transaction_each(made: Gate) -> None:
    generations = []
    with closing(NftSocket()) as kernel:
        for number in range(1, RENEWALS + 1):
            made.open_ticket(1, number, 60_000 * MS)
            assert answers(made, 1)[0].ok
            made.arm(1, number, 60_000 * MS)
            assert answers(made, 1)[0].ok
            generations.append(gate.generation(kernel.ask(gate.GENERATION)))
    assert generations[-1] - generations[0] == 2 * (RENEWALS - 1)


def test_changing_the_vips_neither_ends_nor_extends_the_lease(made: Gate) -> None:
    """Tickets stay valid, and a new table has no lease."""

    def left_ms() -> int:
        found = re.search(r"timeout 50s expires (\d+)s(?:(\d+)ms)?", listed())
        assert found
        return int(found[1]) * 1000 + int(found[2] or 0)

    made.open_ticket(1, 1, 60_000 * MS)
    answers(made, 1)
    made.arm(1, 1, 50_000 * MS, 2, 60_000 * MS)
    answers(made, 1)
    while left_ms() > 49_700:
        pass
    for vips in ((), VIPS[1:], VIPS):
        outcomes: list[str] = []
        made.change(vips, outcomes.append)
        while not outcomes:
            assert readable(PATIENCE_S, made.fd)
            made.read_replies(lambda answer: pytest.fail(f"unexpected: {answer}"))
        assert outcomes == [""]
        assert left_ms() <= 49_700
        assert listed().count("timeout 50s") == 2
        assert tuple(vip for vip in VIPS if vip.address in listed()) == vips
    made.arm(1, 2, 40_000 * MS)
    assert answers(made, 1) == [act.GateArmed(1, 2, True, "")]
    assert listed().count("timeout 40s") == 3

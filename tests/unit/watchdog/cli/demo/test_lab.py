"""Ctrl-C is recorded at any time, and stops the demo at the next wait."""

import signal

import pytest

from watchdog.cli.demo.lab import Interrupt, InterruptedDemoError, TooLateError, backoff_s


def test_a_signal_is_recorded_and_raised_at_the_next_wait() -> None:
    """An exception from the signal handler could leave something half created."""
    interrupt = Interrupt([signal.SIGUSR1])
    try:
        signal.raise_signal(signal.SIGUSR1)
        assert interrupt.requested
        with pytest.raises(InterruptedDemoError):
            interrupt.pause(60.0)
        with pytest.raises(InterruptedDemoError):
            interrupt.wait("never", lambda: False, 60.0)
    finally:
        interrupt.release()


def test_release_restores_the_signal_handlers() -> None:
    before = signal.getsignal(signal.SIGUSR1)
    Interrupt([signal.SIGUSR1]).release()
    assert signal.getsignal(signal.SIGUSR1) is before


def test_a_wait_that_times_out_names_the_event() -> None:
    """Every wait has a limit, and its error names the missing event."""
    with pytest.raises(TooLateError, match="not yet: a coordinator"):
        Interrupt(()).wait("a coordinator", lambda: False, -1.0)


def test_a_condition_that_is_true_needs_no_wait() -> None:
    """No signal is checked, and no time passes."""
    Interrupt(()).wait("nothing", lambda: True, 0.0)


@pytest.mark.parametrize(("waited_s", "pause_s"), [(0.0, 0.02), (1.0, 0.05), (60.0, 0.1)])
def test_polls_become_rarer_during_a_long_wait(waited_s: float, pause_s: float) -> None:
    assert backoff_s(waited_s) == pytest.approx(pause_s)

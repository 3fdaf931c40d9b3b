"""Self-fence, with a file of the test. No test opens the kernel's own trigger."""

from pathlib import Path

import pytest

from watchdog.guardian.backstops.self_fence import fence, trial


def test_sysrq_asks_for_the_reset_and_for_nothing_else(tmp_path: Path) -> None:
    """Only `b`: with `s` or `u` before it, the kernel would wait for a disk."""
    trigger = tmp_path / "sysrq-trigger"
    trigger.touch()
    assert fence("sysrq", str(trigger)) == ""
    assert trigger.read_bytes() == b"b"


def test_a_failed_reset_returns_an_error(tmp_path: Path) -> None:
    """It must not raise, because teardown is still being retried."""
    fault = fence("sysrq", str(tmp_path / "none"))
    assert fault == f"{tmp_path}/none: No such file or directory"


def test_for_a_reset_by_the_watchdog_nothing_is_written(tmp_path: Path) -> None:
    """The device is armed, so nothing has to be written."""
    trigger = tmp_path / "sysrq-trigger"
    trigger.touch()
    assert fence("watchdog", str(trigger)) == ""
    assert trigger.read_bytes() == b""


def test_an_unknown_method_is_an_assertion_error() -> None:
    """The value `off` is handled by the caller."""
    with pytest.raises(AssertionError):
        fence("off")


def test_a_read_only_trigger_is_reported_with_a_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In a container, or with ProtectKernelTunables in the unit."""
    monkeypatch.setattr("os.access", lambda *_: False)
    assert "ProtectKernelTunables=no" in trial("sysrq", str(tmp_path))


def test_a_start_checks_whether_the_reset_is_possible(tmp_path: Path) -> None:
    """Without writing. A kernel without sysrq has no such file; in a container it is read-only."""
    trigger = tmp_path / "sysrq-trigger"
    assert "built without sysrq" in trial("sysrq", str(trigger))
    trigger.touch()
    assert trial("sysrq", str(trigger)) == ""
    assert trigger.read_bytes() == b""
    assert trial("watchdog", str(tmp_path / "none")) == ""
    assert trial("off", str(tmp_path / "none")) == ""

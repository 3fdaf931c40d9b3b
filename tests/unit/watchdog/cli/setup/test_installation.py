"""Interpreters, kernels and packages on which the daemon cannot run."""

import errno
import subprocess
import sys
from pathlib import Path

import pytest

import watchdog
from tests.unit.watchdog.cli.runs import configured, run
from watchdog.cli.setup.installation import require_package
from watchdog.system import libc

OLD_PYTHON = """
import fcntl, os
del os.eventfd, os.splice, fcntl.F_SETPIPE_SZ
from watchdog.cli.group import main
main()
"""
"""Runs the command line as on a Python that was built with very old headers."""


@pytest.mark.parametrize(
    "command",
    ["check", "run", "check test x", "hook test escalation", "service test x", "fence test"],
)
def test_a_python_without_a_system_call_is_refused_in_one_line(tmp_path, command):
    words = [sys.executable, "-c", OLD_PYTHON, *command.split(), "--config", configured(tmp_path)]
    done = subprocess.run(words, capture_output=True, text=True, check=False, timeout=60)
    (line,) = done.stderr.splitlines()
    assert (done.returncode, done.stdout) == (2, "")
    assert "was built without os.eventfd, os.splice and more; install" in line


def test_a_kernel_without_a_system_call_is_refused(tmp_path, monkeypatch):
    def missing(_):
        raise OSError(errno.ENOSYS, "Function not implemented")

    monkeypatch.setattr(libc, "pidfd_open", missing)
    result = run("check", "--config", configured(tmp_path))
    assert result.exit_code == 2
    assert "pidfd_open is unavailable (Function not implemented)" in result.stderr


def test_an_intact_package_passes() -> None:
    require_package(1)


def test_the_pypi_watchdog_package_is_refused_with_a_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """PyPI's `watchdog` installs its modules into the same directory."""
    (tmp_path / "observers.py").touch()
    monkeypatch.setattr(watchdog, "__path__", [*watchdog.__path__, str(tmp_path)])
    with pytest.raises(SystemExit) as caught:
        require_package(1)
    assert caught.value.code == 1
    said = capsys.readouterr().err
    assert "pip uninstall watchdog" in said
    assert "make install" in said
    assert run("check", "--config", configured(tmp_path)).exit_code == 2

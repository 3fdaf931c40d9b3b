"""Diagnosis of executable files, checked against what the kernel does with them."""

import subprocess
import sys
from pathlib import Path

import pytest

from watchdog.system import executables

RUNS = {
    "plain": b"#!/bin/sh\nexit 0\n",
    "no last newline": b"#!/bin/sh",
    "blank before the interpreter": b"#! /bin/sh -e\nexit 0\n",
    "by env": b"#!/usr/bin/env sh\nexit 0\n",
    "by env with an option": b"#!/usr/bin/env -S python3 -u\nprint()\n",
    "python with returns below": b"#!/usr/bin/env python3\nprint()\r\n",
    "binary": Path("/bin/true").read_bytes(),
}
FATAL = {
    "returns": (b"#!/bin/sh\r\nexit 0\r\n", "Windows line ends"),
    "returns after an option": (b"#!/bin/sh -e\r\nexit 0\r\n", "Windows line ends"),
    "returns after env": (b"#!/usr/bin/env sh\r\nexit 0\r\n", "Windows line ends"),
    "no interpreter": (b"#!/usr/bin/python2.4\nprint 1\n", "needs /usr/bin/python2.4"),
    "not found by env": (
        b"#!/usr/bin/env python2.4\nprint 1\n",
        "needs python2.4, which is not in",
    ),
    "an option after env": (b"#!/usr/bin/env python3 -u\nprint()\n", "several words after env"),
    "no path": (b"#!python3\nprint()\n", "without the full path of python3"),
    "utf-16": ("#!/bin/sh\nexit 0\n".encode("utf-16"), "UTF-16"),
}
ODD = {
    "byte-order mark": (b"\xef\xbb\xbf#!/bin/sh\nexit 0\n", "byte-order mark"),
    "blank line first": (b"\n#!/usr/bin/python3\nprint()\n", "before its #! line"),
    "empty": (b"", "is empty"),
}


def write_program(directory: Path, content: bytes) -> str:
    """Write an executable file and return its path."""
    file = directory / "it's a hook"
    file.write_bytes(content)
    file.chmod(0o755)
    return str(file)


def exit_code_of(path: str, *, through_shell: bool) -> int:
    """Run a program as the daemon does, and return its exit code; 126 if exec fails."""
    argv = ["/bin/sh", "-c", 'exec "$@"', "sh", path] if through_shell else [path]
    environment = {"PATH": executables.PATH}
    try:
        done = subprocess.run(argv, capture_output=True, env=environment, cwd="/", check=False)
    except OSError:
        return 126
    return done.returncode


@pytest.mark.parametrize("name", RUNS)
def test_a_program_that_runs_has_no_flaw(name: str, tmp_path: Path) -> None:
    """A false alarm would keep a node from leading."""
    path = write_program(tmp_path, RUNS[name])
    for through_shell in (True, False):
        assert executables.flaw(path, through_shell=through_shell) is None
        assert exit_code_of(path, through_shell=through_shell) == 0


@pytest.mark.parametrize("name", FATAL)
def test_a_program_with_a_fatal_flaw_really_fails_to_run(name: str, tmp_path: Path) -> None:
    """The daemon refuses such a file before a failover."""
    content, sentence = FATAL[name]
    path = write_program(tmp_path, content)
    for through_shell in (True, False):
        flaw = executables.flaw(path, through_shell=through_shell)
        assert flaw
        assert flaw.is_fatal
        assert sentence in flaw.what
        assert exit_code_of(path, through_shell=through_shell) != 0


@pytest.mark.parametrize("name", ODD)
def test_a_flaw_that_a_shell_tolerates_is_not_fatal(name: str, tmp_path: Path) -> None:
    """Checks are started without a shell, and then it is fatal."""
    content, sentence = ODD[name]
    path = write_program(tmp_path, content)
    for through_shell in (True, False):
        flaw = executables.flaw(path, through_shell=through_shell)
        assert flaw
        assert sentence in flaw.what
        assert flaw.is_fatal != through_shell
    assert exit_code_of(path, through_shell=False) == 126


def test_a_script_without_an_interpreter_line_needs_a_shell(tmp_path: Path) -> None:
    """Hooks are started through a shell."""
    path = write_program(tmp_path, b"exit 0\n")
    assert executables.flaw(path, through_shell=True) is None
    assert exit_code_of(path, through_shell=True) == 0
    flaw = executables.flaw(path, through_shell=False)
    assert flaw
    assert "no #! line" in flaw.what
    assert exit_code_of(path, through_shell=False) == 126


def test_carriage_returns_in_a_shell_script_cause_a_warning(tmp_path: Path) -> None:
    """The shell treats a carriage return as part of the last word."""
    for content in (b"#!/bin/sh\nexit 0\r\n", b"exit 0\r\n", b"#!/usr/bin/env bash\nexit 0\r\n"):
        flaw = executables.flaw(write_program(tmp_path, content), through_shell=True)
        assert flaw
        assert not flaw.is_fatal
        assert "Windows line ends" in flaw.what


def test_a_bash_test_causes_a_warning_if_sh_is_dash(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In dash `if [[ ... ]]` is always false, and the hook continues."""
    text = b"#!/bin/sh\n# [[ fine ]]\n  if ! [[ -e /x ]]; then exit 1; fi\n"
    for shell, is_odd in (("/bin/dash", True), ("/bin/bash", False), ("/bin/busybox", False)):
        monkeypatch.setattr("os.path.realpath", lambda _, shell=shell: shell)
        flaw = executables.flaw(write_program(tmp_path, text), through_shell=True)
        assert (flaw is not None) == is_odd
        assert flaw is None or ("[[ in line 3" in flaw.what and not flaw.is_fatal)
    bash = text.replace(b"/bin/sh", b"/bin/bash")
    assert executables.flaw(write_program(tmp_path, bash), through_shell=True) is None


@pytest.mark.parametrize("content", [FATAL["returns"][0], ODD["byte-order mark"][0]], ids=range(2))
def test_the_command_in_the_hint_fixes_the_file(content: bytes, tmp_path: Path) -> None:
    path = write_program(tmp_path, content)
    flaw = executables.flaw(path, through_shell=True)
    assert flaw
    subprocess.run(["/bin/sh", "-c", flaw.hint], check=True)
    assert executables.flaw(path, through_shell=False) is None
    assert exit_code_of(path, through_shell=False) == 0


def test_an_unreadable_file_is_not_diagnosed(tmp_path: Path) -> None:
    """A binary needs no read permission to run."""
    assert executables.flaw(str(tmp_path / "none"), through_shell=True) is None
    assert executables.is_script(str(tmp_path / "none")) is False
    assert executables.is_script(write_program(tmp_path, b"exit 0"))
    assert not executables.is_script("/bin/true")


@pytest.mark.parametrize(
    ("argv", "script"),
    [
        (("/bin/sh", "/x"), "/x"),
        (("/bin/bash", "-eu", "/x", "/y"), "/x"),
        (("/usr/bin/python3.11", "/x"), "/x"),
        (("/bin/sh", "-c", "/x"), ""),
        (("/usr/bin/python3", "-m", "x"), ""),
        (("/bin/sh", "x"), ""),
        (("/bin/cat", "/x"), ""),
        (("/bin/sh",), ""),
    ],
)
def test_the_script_of_an_interpreter_is_found(argv: tuple[str, ...], script: str) -> None:
    """As in `python3 script.py`. The script is checked as well."""
    assert executables.script_of(argv) == script


def test_the_digest_covers_file_contents_and_excludes_system_files(tmp_path: Path) -> None:
    """`/usr/bin/systemctl` differs between releases of a distribution."""
    first = executables.mark((write_program(tmp_path, b"one"), "argument"))
    assert len(first) == executables.MARK_SIZE
    assert executables.mark(("/bin/sh", write_program(tmp_path, b"one"))) == first
    assert executables.mark((write_program(tmp_path, b"two"),)) != first
    assert executables.mark(("/usr/bin/env", "x")) == executables.mark((f"{tmp_path}/none",)) == b""


@pytest.mark.needs("mounts")
def test_a_noexec_mount_is_reported(tmp_path: Path) -> None:
    """With noexec the file looks executable, but the kernel says "Permission denied"."""
    mount = ["unshare", "--mount", "sh", "-c"]
    script = 'mount -t tmpfs -o noexec none "$0" && cp /bin/true "$0/x" && exec "$@"'
    code = (
        "import sys; from watchdog.system.executables import flaw; print(flaw(sys.argv[1], **{}))"
    )
    code = code.format("{'through_shell': True}")
    words = [sys.executable, "-c", code, str(tmp_path / "x")]
    done = subprocess.run(
        [*mount, script, str(tmp_path), *words], capture_output=True, text=True, check=True
    )
    assert "noexec" in done.stdout

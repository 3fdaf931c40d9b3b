"""Which hook files can be run, with real files."""

from pathlib import Path

import pytest

from watchdog.guardian.hooks import hook_files


def make(folder: Path, mode: int = 0o755) -> Path:
    """Create a file that could be a hook."""
    folder.chmod(0o755)
    file = folder / "hook"
    file.write_text("#!/bin/sh\n")
    file.chmod(mode)
    return file


def refusal_of(path: Path | str) -> str:
    """Return why the hook is refused. Root and the test's user are trusted."""
    import os

    return hook_files.problem((str(path), "argument"), {0, os.geteuid()})


def test_a_plain_executable_file_is_accepted(tmp_path: Path) -> None:
    """Also below /tmp, whose sticky bit protects our files."""
    assert refusal_of(make(tmp_path)) == ""


@pytest.mark.parametrize(
    ("mode", "words"),
    [(0o644, "chmod +x"), (0o777, "chmod go-w"), (0o775, "chmod go-w"), (0o6755, "chmod ug-s")],
)
def test_a_mode_that_is_dangerous_is_refused(tmp_path: Path, mode: int, words: str) -> None:
    """The error has the command that corrects it."""
    assert words in refusal_of(make(tmp_path, mode))


def test_a_directory_where_others_may_write_is_refused(tmp_path: Path) -> None:
    """They could rename the file and put another one in its place."""
    folder = tmp_path / "open"
    folder.mkdir()
    file = make(folder)
    folder.chmod(0o777)
    assert f"{folder} is writable" in refusal_of(file)
    folder.chmod(0o1777)
    assert refusal_of(file) == ""


def test_symbolic_links_are_followed_and_both_paths_are_checked(tmp_path: Path) -> None:
    """The directories of the link and those of the file must all be safe."""
    folder = tmp_path / "open"
    folder.mkdir()
    file = make(tmp_path)
    link = folder / "link"
    link.symlink_to(file)
    folder.chmod(0o777)
    assert "is writable" in refusal_of(link)
    folder.chmod(0o755)
    assert refusal_of(link) == ""


def test_everything_but_a_regular_file_is_refused(tmp_path: Path) -> None:
    """A missing file, a directory, or a relative path."""
    assert "put the file there" in refusal_of(tmp_path / "missing")
    assert "not a regular file" in refusal_of(tmp_path)
    assert "absolute path" in refusal_of("hook")


def test_a_file_of_another_user_is_refused(tmp_path: Path) -> None:
    """Its owner could change it at any time."""
    file = make(tmp_path)
    assert "belongs to uid" in hook_files.problem((str(file),), {12345})

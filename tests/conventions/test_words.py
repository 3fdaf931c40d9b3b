"""Code, documents and lock files contain no to-do markers and no machine-specific paths."""

import re
from collections.abc import Iterator

import pytest

from tests.conventions.sources import none, texts

THIS_FILE = "tests/conventions/test_words.py"
LEFTOVERS = {
    r"TODO|FIXME|XXX|HACK": "finish it or open an issue",
    r"breakpoint\(\)|pdb\.set_trace": "a debugging session was left in",
    r"shared/(?<!\wshared/)(design|reference|hooks)": "a path outside this repository",
    r"/(?<![\w/.]/)(home|w[o]rk|mnt)/\w+": "a path of one machine",
    r"<<<<<<< |>>>>>>> ": "an unfinished merge",
}
"""Each pattern begins with literal text, which `re` finds much faster than a lookbehind."""


def leftover_faults(path: str, text: str) -> Iterator[str]:
    """Yield signs of unfinished work, and paths of the machine where it was done."""
    if path == THIS_FILE:
        return
    for pattern, why in LEFTOVERS.items():
        for match in re.finditer(pattern, text):
            yield f"{_at(path, text, match)}: {match.group()!r}: {why}"


def _at(path: str, text: str, match: re.Match[str]) -> str:
    return f"{path}:{text.count(chr(10), 0, match.start()) + 1}"


def test_no_leftover_markers_or_local_paths_remain() -> None:
    """Unfinished work belongs in an issue, not in a comment."""
    none(fault for path, text in texts() for fault in leftover_faults(path, text))


def test_lock_files_contain_no_location() -> None:
    """A lock file says what is installed; each machine decides where to get it."""
    locks = [(path, text) for path, text in texts() if path.endswith(".lock")]
    assert len(locks) == 4
    for path, text in locks:
        assert not re.search(r"://|^-|^\s*--(index|find|extra|trusted)", text, re.MULTILINE), path
        assert not re.search(r"(^|[\s=])(\.{1,2}/|/)", text, re.MULTILINE), path


def test_no_lock_file_has_a_package_of_our_own_name() -> None:
    """PyPI has another `watchdog`; if both are installed, one hides the other."""
    for path, text in texts():
        if path.endswith(".lock"):
            assert not re.search(r"^(watchdog|ipc|lifecheck)==", text, re.MULTILINE), path


@pytest.mark.parametrize("text", ["# TODO: later", "see /home/me/x", "see ../shared/design/x.md"])
def test_the_leftover_check_rejects_a_bad_sample(text: str) -> None:
    """The check finds a fault in a bad sample."""
    assert list(leftover_faults("README.md", text))

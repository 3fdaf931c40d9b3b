"""Every test directory is run by some command, and every system test by some lane."""

import re

from tests.support import REPOSITORY
from tests.system.__main__ import FOLDER, NEMESIS
from tests.system.file_queue import FIRST_LANE, LONGEST, files_of_lane


def test_the_queue_lists_existing_files_once() -> None:
    names = [*FIRST_LANE, *LONGEST]
    assert len(names) == len(set(names))
    assert [name for name in names if not (FOLDER / name).is_file()] == []


def test_only_the_first_lane_may_run_every_file() -> None:
    files = set(FOLDER.rglob("test_*.py"))
    assert set(files_of_lane(0, files)) == files
    assert files - set(files_of_lane(1, files)) == {FOLDER / name for name in FIRST_LANE}


def test_every_test_directory_is_run_by_a_make_target() -> None:
    """A test that no command runs proves nothing."""
    tests, makefile = REPOSITORY / "tests", (REPOSITORY / "Makefile").read_text(encoding="utf-8")
    folders = {file.relative_to(tests).parts[0] for file in tests.rglob("test_*.py")}
    assert folders <= {NEMESIS.name, *re.findall(r"\btests[/.]([a-z]+)\b", makefile)}


def test_make_test_runs_every_directory_in_which_make_slow_runs_only_the_slow_tests() -> None:
    makefile = (REPOSITORY / "Makefile").read_text(encoding="utf-8")
    (directories,) = re.findall(r"^FAST := (.*)$", makefile, re.MULTILINE)
    arguments = " ".join(re.findall(r"\$\(PYTEST\) (.*)$", makefile, re.MULTILINE))
    assert set(directories.split()) <= set(arguments.split())

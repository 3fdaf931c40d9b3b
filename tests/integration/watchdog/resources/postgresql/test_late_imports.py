"""The owner of the data may be unable to read Python's files, so jobs import nothing late."""

import subprocess
import sys

JOB = """
import contextlib, sys
from pathlib import Path
from watchdog.resources.postgresql.admin.commands import DataOwner

DataOwner(0)
sys.path.clear()
contextlib.ContextDecorator()(len)
print(*(file.name for file in Path().glob("*/*")), "name".encode("idna").decode())
"""


def test_the_standard_library_needs_no_import_once_the_owner_is_known(tmp_path):
    (tmp_path / "base").mkdir()
    (tmp_path / "base/1").touch()
    argv = [sys.executable, "-I", "-c", JOB]
    assert subprocess.check_output(argv, cwd=tmp_path, text=True, timeout=60) == "1 name\n"

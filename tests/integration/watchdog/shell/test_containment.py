"""A contained error is logged, whatever has caused it."""

import subprocess
import sys

WITHOUT_DESCRIPTORS = """
import resource
from watchdog.shell.containment import Containment

class Log:
    def error(self, event, why, count):
        print(event, why)

def report():
    open("/dev/null")

resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
Containment(Log()).wrap(report)()
"""


def test_an_error_is_logged_even_if_no_file_can_be_opened():
    """Python 3.15 imports a module when it formats its first traceback."""
    argv = [sys.executable, "-c", WITHOUT_DESCRIPTORS]
    done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=60)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.startswith("status_crashed")
    assert "in report" in done.stdout
    assert "Too many open files: '/dev/null'" in done.stdout

"""The guardian's main program."""

import subprocess
import sys

LEAVES_CYCLES = """
import types, weakref
from watchdog.guardian import main

class Cycle:
    def __init__(self):
        self.itself = self

class FakeGuardian:
    def run(self, deadline, prepared):
        first = weakref.ref(Cycle())
        for _ in range(100_000):
            Cycle()
        print("kept" if first() else "freed")
        return main.act.ExitGuardian(0, "")

main._run_loop(FakeGuardian(), None, None, types.SimpleNamespace(info=lambda *_, **__: None))
"""


def test_a_running_guardian_frees_cyclic_garbage() -> None:
    """Every reload leaves some, in the JSON encoder and in ctypes."""
    output = subprocess.check_output([sys.executable, "-I", "-c", LEAVES_CYCLES], text=True)
    assert output.strip() == "freed"

"""The real watchdog drivers of the virtual machine, as a rig for `watchdog_contract`.

Neither resets the machine: `softdog` is loaded with `soft_noboot`, and qemu turns the expiry of the
`i6300esb` into an NMI. The kernel logs both, with the time.
"""

import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from tests.kernels.watchdog_contract import CASES
from watchdog.guardian import machine_reset as hw
from watchdog.timing import clock
from watchdog.timing.instant import Instant

GUEST: Final = "quorumdog_test_guest"
"""On the kernel's command line. No other machine's watchdog may be opened."""
DRIVERS: Final = {"softdog": ("soft_noboot=1",), "i6300esb": ()}
EXPIRIES: Final = ("Reboot ignored", "NMI received")
BEGIN: Final = "a watchdog test begins"


class RealRig:
    def __init__(self, path: str) -> None:
        self.device = hw.DeviceFile(path)
        self._messages: list[tuple[int, str]] = []
        self._log = os.open("/dev/kmsg", os.O_RDWR | os.O_NONBLOCK)
        os.lseek(self._log, 0, os.SEEK_END)
        os.write(self._log, f"{BEGIN}\n".encode())
        self._offset_ns = clock.boot_ns() - self._logged_ns(BEGIN)[0]  # the log has its own clock

    def now(self) -> Instant:
        return clock.now()

    def wait(self, ms: int) -> None:
        time.sleep(ms / 1000)

    def kill_owner(self) -> None:
        """Leave the open file to a child, and kill that."""
        for link in list(Path("/proc/self/fd").iterdir()):
            if link.is_symlink() and str(link.readlink()) == self.device.path:
                child = os.fork()
                while child == 0:
                    signal.pause()
                os.close(int(link.name))
                os.kill(child, signal.SIGKILL)
                os.waitpid(child, 0)

    def run_owner(self, work: Callable[[], None]) -> bool:
        child = os.fork()
        if child == 0:
            try:
                # Like a guardian, it has packet sockets, which are slow to close.
                with Path(os.devnull).open("rb"):  # leaves a free descriptor below them
                    for _ in range(20):
                        socket.socket(socket.AF_PACKET, socket.SOCK_RAW).detach()
                work()
            finally:
                os._exit(0)
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == -signal.SIGKILL

    def expired_ns(self) -> int | None:
        found = self._logged_ns(*EXPIRIES)
        return found[0] + self._offset_ns if found else None

    def complaints(self) -> int:
        return len(self._logged_ns("watchdog did not stop!"))

    def close(self) -> None:
        self.kill_owner()
        Path(self.device.path).write_bytes(hw.MAGIC)
        os.close(self._log)

    def _logged_ns(self, *texts: str) -> list[int]:
        with suppress(BlockingIOError):
            while True:
                header, _, message = os.read(self._log, 8192).decode().partition(";")
                self._messages.append((1000 * int(header.split(",")[2]), message))
        return [at for at, message in self._messages if any(text in message for text in texts)]


def load(driver: str) -> str:
    """Load a driver, and return the path of its device."""
    if GUEST not in Path("/proc/cmdline").read_text(encoding="ascii").split():
        raise SystemExit("this runs only in the virtual machine of `make kernels`")
    before = set(Path(hw.CLASSES).glob("*"))
    subprocess.run(["modprobe", driver, *DRIVERS[driver]], check=True)
    (added,) = set(Path(hw.CLASSES).glob("*")) - before
    return f"/dev/{added.name}"


def failures(driver: str) -> list[str]:
    """Run the contract against a driver."""
    path, found = load(driver), []
    for case in CASES:
        with closing(RealRig(path)) as rig:
            try:
                case(rig)
            except (AssertionError, OSError) as error:
                found.append(f"{case.__name__}: {error}")
    return found

"""A virtual test network: one namespace per node, and one for the bridge and the client.

The bridge has its own namespace, so the host's network is never touched and everything disappears
with the namespaces. A partitioned node keeps its carrier: its frames are dropped at the bridge, as
behind a broken switch. Namespace names have a prefix unique to the run.

So that no namespace is left behind, the handler of Ctrl-C only sets a flag, which every wait in the
demo polls many times per second. An exception raised by the handler could strike between creating a
namespace and recording it for clean-up.
"""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from types import FrameType
from typing import Final

SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
POLL_S: Final = 0.02
BACKOFF: Final = 0.05
"""With backoff, the pause between two polls is this fraction of the time already waited."""
POLL_MAX_S: Final = 0.1


def backoff_s(waited_s: float) -> float:
    """Return the pause before the next poll, so that a long wait takes little CPU time."""
    return min(max(POLL_S, waited_s * BACKOFF), POLL_MAX_S)


class InterruptedDemoError(Exception):
    """The user interrupted the demo with a signal."""


class TooLateError(Exception):
    """A wait in the demo timed out."""


class Interrupt:
    """Catches termination signals until `release`; `requested` is True once one has arrived."""

    def __init__(
        self, signals: Sequence[signal.Signals] = SIGNALS, *, has_backoff: bool = False
    ) -> None:
        self.requested = False
        self._has_backoff = has_backoff
        self._previous = {number: signal.signal(number, self._on_signal) for number in signals}

    def _on_signal(self, _number: int, _frame: FrameType | None) -> None:
        self.requested = True

    def release(self) -> None:
        for number, handler in self._previous.items():
            signal.signal(number, handler)

    def check(self) -> None:
        if self.requested:
            raise InterruptedDemoError

    def pause(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            self.check()
            time.sleep(min(left, POLL_S))
        self.check()

    def wait(self, what: str, is_so: Callable[[], bool], seconds: float) -> None:
        """Wait until `is_so()` is true. Raises TooLateError, mentioning `what`, after `seconds`."""
        began = time.monotonic()
        while not is_so():
            waited_s = time.monotonic() - began
            if waited_s > seconds:
                raise TooLateError(f"waited {seconds:g} s, but not yet: {what}")
            self.pause(backoff_s(waited_s) if self._has_backoff else POLL_S)


SUBNET: Final = "10.77.0"
SUBNET6: Final = "fd77::"
VIP: Final = f"{SUBNET}.100"
VIP6: Final = f"{SUBNET6}100"
INTERFACE: Final = "eth0"
CLIENT_ADDRESS: Final = f"{SUBNET}.1"
FIRST_HOST: Final = 11
NETNS_FOLDER: Final = Path("/run/netns")
_SECONDS_MAX: Final = 20


class LabError(Exception):
    """An external command failed; the message has the command line and its error output."""


def run(command: Sequence[str], text: str | None = None) -> str:
    """Run an external command and return its output. Raises LabError if it fails.

    Termination signals are blocked meanwhile, in this process and the command, so that Ctrl-C
    cannot stop it halfway.
    """
    before = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    try:
        done = subprocess.run(
            command, input=text, capture_output=True, text=True, timeout=_SECONDS_MAX, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise LabError(f"{' '.join(command)}: {error}") from error
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
    if done.returncode != 0:
        raise LabError(f"{' '.join(command)}: {done.stderr.strip() or done.returncode}")
    return done.stdout


@dataclass(frozen=True, slots=True)
class NodeNamespace:
    """The network namespace and addresses of a node; `nsid` is its ID in the bridge's namespace."""

    name: str
    namespace: str
    nsid: int
    address: str
    address6: str


class Lab:
    """A virtual network of nodes; `build` creates the namespaces and `destroy` removes them."""

    def __init__(self, prefix: str, names: Sequence[str], *, has_ipv6: bool) -> None:
        self.has_ipv6 = has_ipv6
        self.network = f"{prefix}-net"
        self.places = {
            name: NodeNamespace(
                name,
                f"{prefix}-{name}",
                number,
                f"{SUBNET}.{FIRST_HOST + number}",
                f"{SUBNET6}{FIRST_HOST + number:x}",
            )
            for number, name in enumerate(names)
        }

    def build(self) -> None:
        """Create the bridge and the nodes' namespaces. Raises LabError."""
        run(["ip", "netns", "add", self.network])
        self._in_network(
            # Otherwise the bridge borrows a port's MAC address, and changes it when that is cut.
            "link add br0 address 02:00:00:00:00:01 type bridge forward_delay 0 mcast_snooping 0",
        )
        self._configure(self.network, "br0", CLIENT_ADDRESS, f"{SUBNET6}1")
        for place in self.places.values():
            self._add(place)

    def _add(self, place: NodeNamespace) -> None:
        run(["ip", "netns", "add", place.namespace])
        run(["ip", "-n", self.network, "netns", "set", place.namespace, str(place.nsid)])
        port = bridge_port(place.name)
        wire = f"link add {port} netns {self.network} type veth peer name {INTERFACE}"
        run(["ip", *wire.split(), "netns", place.namespace])
        self._configure(place.namespace, INTERFACE, place.address, place.address6)
        self._in_network(f"link set {port} master br0", f"link set {port} up")

    def _configure(self, namespace: str, interface: str, address: str, address6: str) -> None:
        batch = f"addr add {address}/24 dev {interface}\n"
        if self.has_ipv6:
            batch += f"addr add {address6}/64 dev {interface} nodad\n"
        batch += f"link set lo up\nlink set {interface} up\n"
        run(["ip", "-n", namespace, "-batch", "-"], batch)

    def _in_network(self, *commands: str) -> None:
        run(["ip", "-n", self.network, "-batch", "-"], "\n".join(commands) + "\n")

    def destroy(self) -> list[str]:
        """Remove the namespaces, killing their processes; return a message for each failure."""
        errors = []
        for namespace in (*(place.namespace for place in self.places.values()), self.network):
            if not (NETNS_FOLDER / namespace).exists():
                continue
            try:
                for pid in pids(namespace):
                    with suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
                run(["ip", "netns", "del", namespace])
            except LabError as error:
                errors.append(str(error))
        return errors

    def command(self, name: str, argv: Sequence[str]) -> list[str]:
        return ["ip", "netns", "exec", self.places[name].namespace, *argv]

    def cut(self, name: str) -> None:
        """Disconnect a node from the bridge without dropping its carrier."""
        self._in_network(f"link set {bridge_port(name)} nomaster")

    def heal(self, name: str) -> None:
        self._in_network(f"link set {bridge_port(name)} master br0")

    def add_address(self, name: str, address: str) -> None:
        run(["ip", "-n", self.places[name].namespace, "addr", "add", address, "dev", INTERFACE])

    def remove_address(self, name: str, address: str) -> None:
        run(["ip", "-n", self.places[name].namespace, "addr", "del", address, "dev", INTERFACE])


def bridge_port(name: str) -> str:
    return f"p-{name}"[:15]


def pids(namespace: str) -> list[int]:
    return [int(word) for word in run(["ip", "netns", "pids", namespace]).split()]

"""Writes the bytes that other nodes and older disks contain; later versions must read them all.

`python -m tests.compatibility.freeze` writes files that are missing for the current protocol
version, for example after a message was added. It never changes an existing file: if the code now
produces other bytes, it names the file and exits with 1. Then either the code is wrong, or the
protocol needs a new version with its own directory.
"""

import sys
from dataclasses import replace
from pathlib import Path
from typing import Final

from tests.wire import samples
from tests.wire.samples import (
    AUTHKEY,
    CLUSTER_ID,
    FULL,
    INC,
    NONCE,
    OTHER_INC,
    RECORD,
    RECORD_WITH_LIST,
)
from watchdog.core.messages import PROTOCOL, Beacon, Hello, Release, ResignRequest
from watchdog.system import slot_format
from watchdog.wire.codec import encode, pack_frame
from watchdog.wire.record import pack_record
from watchdog.wire.seal import DatagramSession, seal_exit_release

FROZEN: Final = Path(__file__).parent / "frozen"
BEACON: Final = next(message for message in FULL if isinstance(message, Beacon))
HELLO: Final = next(message for message in FULL if isinstance(message, Hello))
RELEASE: Final = next(message for message in FULL if isinstance(message, Release))
RESIGN: Final = next(message for message in FULL if isinstance(message, ResignRequest))
GROWN: Final = samples.GROWN | {
    "Hello-facts": replace(HELLO, facts=(("role", b'{"vip_count":1}'), ("served", b"{}"))),
    "Hello-startup": replace(HELLO, startup="candidate"),
    "Hello-relayed": replace(HELLO, relayed=("beta",)),
    "Hello-unstopped": replace(HELLO, unstopped=True),
    "Hello-hidden_stops": replace(HELLO, hidden_stops=("beta",)),
    "Hello-unfit_form": replace(HELLO, unfit_form="plain"),
    "Release-reason_form": replace(RELEASE, reason_form="plain"),
    "ResignRequest-reason_form": replace(RESIGN, reason_form="removal"),
}


def current() -> dict[str, bytes]:
    """Return what the code writes now: a frame of each message, a will, a round, a state file."""
    messages = {type(message).__name__: message for message in FULL} | GROWN
    frames = {name: pack_frame(encode(message, seq=5)) for name, message in messages.items()}
    old, new = (slot_format.encode(seq, pack_record(RECORD), CLUSTER_ID, "alpha") for seq in (7, 8))
    speaker = DatagramSession(AUTHKEY, CLUSTER_ID, INC, OTHER_INC)
    return frames | {
        "round": speaker.seal(7, 3, encode(BEACON, seq=5)),
        "will": seal_exit_release(AUTHKEY, CLUSTER_ID, "alpha", INC, NONCE),
        "state-file": new + old,
        "record-with-list": pack_record(RECORD_WITH_LIST),
    }


def freeze(directory: Path) -> tuple[list[str], list[str]]:
    """Write missing files. Return the names of the written ones, and of those that differ."""
    directory.mkdir(parents=True, exist_ok=True)
    written, different = [], []
    for name, data in current().items():
        path = directory / f"{name}.bin"
        if not path.exists():
            path.write_bytes(data)
            written.append(name)
        elif path.read_bytes() != data:
            different.append(name)
    return written, different


def main() -> int:
    """Write files for the current version. Return 1 if an existing one differs."""
    written, different = freeze(FROZEN / str(PROTOCOL))
    for name in written:
        print(f"written: {name}")
    for name in different:
        print(f"differs from its frozen bytes, left as it is: {name}", file=sys.stderr)
    return 1 if different else 0


if __name__ == "__main__":
    sys.exit(main())

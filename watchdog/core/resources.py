"""What the election knows of the service runner of this node, and keeps for it.

The runner takes the place of the keeper. Nothing here changes a promise or a lease.
"""

from typing import Final

from watchdog.core.effect_buffer import EffectBuffer
from watchdog.core.election.leadership import Leadership
from watchdog.core.events import ServicesReported
from watchdog.core.messages import Beacon, Hello, Tenure

ALARMS: Final = ("SERVICE_FAILED", "SERVICE_STRAY", "SERVICE_STOP_FAILED", "FENCE_FAILED")
SHORT_NOTE_SIZE: Final = 256
PIECE_SIZE: Final = 1024
PIECES_MAX: Final = 16


class ResourceManagers:
    """`is_used`: this node has services."""

    def __init__(self, out: EffectBuffer, *, is_used: bool) -> None:
        self.followed: Beacon | None = None
        """The last round that this node has granted."""
        self.released = 0
        """The last epoch whose coordinator has confirmed that it is off; 0: none."""
        self._out = out
        self._is_used = is_used
        self._said = ServicesReported()

    def reported(self, event: ServicesReported) -> None:
        """Store the report of the runner, and raise or end its alarms."""
        self._said, texts = event, dict(event.alarms)
        for name in ALARMS:
            if name in texts:
                self._out.alarm(name, texts[name])
            else:
                self._out.clear_alarm(name)

    def release_received(self, tenure: Tenure) -> None:
        """A RELEASE or a will has ended this tenure, and the earlier ones of its process."""
        beacon = self.followed
        if beacon and beacon.tenure.inc == tenure.inc and beacon.tenure.no <= tenure.no:
            self.released = beacon.epoch

    def is_ready(self, lead: Leadership) -> bool:
        """True if the escalation hook has succeeded, and the services have started."""
        return lead.is_armed and (not self._is_used or self._said.started == lead.epoch)

    @property
    def is_steady(self) -> bool:
        """False while a service is down or restarts: a check of it must not count then."""
        return not self._is_used or self._said.is_steady


def rest_of(note: str) -> tuple[bytes, ...]:
    """What does not fit into `Hello.note`, in pieces."""
    rest = note[SHORT_NOTE_SIZE:].encode()[: PIECES_MAX * PIECE_SIZE]
    return tuple(rest[at : at + PIECE_SIZE] for at in range(0, len(rest), PIECE_SIZE))


def whole_note(hello: Hello) -> str:
    """The note of a peer."""
    return hello.note + b"".join(hello.note_rest).decode(errors="replace")

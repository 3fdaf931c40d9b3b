"""The settings and core components that all components of a node share."""

import random
from dataclasses import dataclass, field

from watchdog.core.effects import EffectBuffer, Send
from watchdog.core.election.guardian_state import GuardianState
from watchdog.core.election.voter import StableStore, Voter
from watchdog.core.members.roster import Roster
from watchdog.core.messages import Beacon, Grant, Message
from watchdog.core.settings import Settings
from watchdog.timing.instant import Instant
from watchdog.timing.intervals import Timing


@dataclass(frozen=True, slots=True)
class NodeContext:
    """What every component needs: the settings, the voter's state, and the buffer for effects."""

    settings: Settings
    inc: bytes
    rng: random.Random
    store: StableStore
    roster: Roster
    guardian: GuardianState
    voter: Voter
    out: EffectBuffer
    me: str = field(init=False)
    timing: Timing = field(init=False)

    def __post_init__(self) -> None:
        """Cache the node's name and timing as fields, as each event reads them about 100 times."""
        object.__setattr__(self, "me", self.settings.name)
        object.__setattr__(self, "timing", self.settings.timing)

    def use(self, settings: Settings) -> None:
        """Replace the settings for all components."""
        object.__setattr__(self, "settings", settings)
        object.__setattr__(self, "timing", settings.timing)

    def send(self, peer: str, message: Message, now: Instant) -> None:
        """Send `message` to one peer, unless that peer has been removed from the cluster."""
        if peer not in self.roster.peers:
            return
        kind = type(message)
        if kind is Beacon or kind is Grant:
            # This message shows that we are alive, so the next status message can be skipped.
            self.roster.peers[peer].sent_ns = now.boot_ns
        self.out.effects.append(Send(peer, message))

    def broadcast(self, message: Message, now: Instant) -> None:
        for peer in self.roster.peers:
            self.send(peer, message, now)

"""Replicates which servers may have a stray instance, in a cluster with a fence agent.

Each record has a serial number, which is odd while its server is suspected. All nodes store and
send these numbers, and keep the greatest, so both a suspicion and its end reach a node that has
missed them.

Any node that hears of a stray instance raises the suspicion. Only a fence or the suspect itself
ends it. Time proves nothing, and neither does a payload without a stray instance, which may be
older than the report that another node has passed on.

A fence ends only the serials that were known when it began, so a new instance needs a greater one,
even from a node that has missed the fence. Therefore one runner numbers the instances of each
record: the suspect's own for NAME. If that runner is silent, each observer uses NAME/OBSERVER.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from watchdog.resources.services.rules.payload import ElectionState

NEW_INSTANCE_STEP: Final = 1_000
"""What a record's runner adds for a new instance. The others add 2 at a time, so this outranks the
fence of an earlier instance, even if the news of it has not arrived."""
LOST_CHANGES_MAX: Final = 1_000_000
"""Far more changes than a state file can be behind."""


class StrayRecords:
    def __init__(self) -> None:
        self.serials: Mapping[str, int] = {}
        """Each change replaces the mapping, so a reader may keep it."""
        self.boot_ms = 0
        """The wall-clock time of the boot. A new serial is at least the current time, because a
        fence may have powered this node off before it had stored the last one."""
        self._absent: Collection[str] | None = None
        """The suspects that the last update did not reach; None before the first one."""
        self._observed: Collection[str] = ()
        """The records that this runner numbers, and whose instance the last update saw."""
        self._had_stalled = False

    def suspicions(self, name: str) -> dict[str, int]:
        """Return the records that make `name` a suspect."""
        return {key: x for key, x in self.serials.items() if x % 2 and _server_of(key) == name}

    def is_suspect(self, name: str) -> bool:
        return bool(self.suspicions(name))

    def absent(self, election: ElectionState) -> list[str]:
        """Return the suspects that this node does not reach."""
        if not (suspects := {_server_of(key) for key, x in self.serials.items() if x % 2}):
            return []
        return sorted(suspects - {election.me, *(peer.name for peer in election.peers)})

    def merge(self, serials: Mapping[str, int]) -> None:
        if newer := {key: x for key, x in serials.items() if x > self.serials.get(key, 0)}:
            self.serials = {**self.serials, **newer}

    def resolve(self, suspicions: Mapping[str, int]) -> None:
        """End these `suspicions`, but none that was raised since."""
        self.merge({key: x + 1 for key, x in suspicions.items()})

    def clear(self, name: str) -> None:
        self.resolve(self.suspicions(name))

    def replace_lost(self, names: Iterable[str], me: str, now: int) -> None:
        """Suspect `names`, overriding any record of a peer that is older than the lost ones."""
        for name in names:
            self._suspect(f"{name}/{me}", LOST_CHANGES_MAX, self.boot_ms + now)

    def update(
        self, election: ElectionState, now: int, *, has_stray: bool, is_probed: bool
    ) -> None:
        """Apply the peers' reports, and what this node knows about its own services."""
        for peer in election.peers:
            if peer.payload and peer.payload.strays and peer.payload.strays != self.serials:
                self.merge(peer.payload.strays)
        observed = [election.me] if has_stray else []
        for peer in election.peers:
            if peer.payload and peer.payload.has_stray and peer.payload.strays:
                # A fence during its absence, of which news may yet arrive, does not cover this.
                has_returned = self._absent is None or peer.name in self._absent
                self._suspect(peer.name, int(has_returned))
            elif peer.has_stray or (peer.payload and peer.payload.has_stray):
                observed.append(f"{peer.name}/{election.me}")
            elif peer.payload and peer.payload.strays is None:
                self.clear(peer.name)  # it keeps no records, so it cannot clear its own
        self._number(observed, now, has_stalled=election.has_stalled)
        if is_probed and not has_stray:
            self.clear(election.me)
        if removed := {*map(_server_of, self.serials)} - election.servers.keys():
            self.serials = {k: x for k, x in self.serials.items() if _server_of(k) not in removed}
        self._absent = self.absent(election)
        # The deciding vote outlasts its takeover, which says nothing about a later run of the peer.
        has_run_since = election.peer_exited or election.peer_returned
        if election.vote_source in ("fence", "operator") and not has_run_since:
            for name in election.declared_off:
                if name in self._absent:
                    self.clear(name)

    def _number(self, observed: Collection[str], now: int, *, has_stalled: bool) -> None:
        """Count an instance as new unless it was seen throughout. A stall can hide a reboot."""
        for key in observed:
            if key in self._observed and has_stalled == self._had_stalled:
                self._suspect(key)
            else:
                self._suspect(key, NEW_INSTANCE_STEP, self.boot_ms + now)
        self._observed, self._had_stalled = observed, has_stalled

    def _suspect(self, key: str, increase_min: int = 0, serial_min: int = 0) -> None:
        self.merge({key: max(self.serials.get(key, 0) + increase_min, serial_min) | 1})


def _server_of(key: str) -> str:
    return key.partition("/")[0]

"""Derives the commit policy that the local primary publishes.

New settings describe only later commits. An earlier one may exist only on a standby that is no
longer listed, or on none. So the published policy also covers the stored one, until enough of the
listed standbys have flushed all WAL from before the change. As that is in the state file, it does
not matter who made the change, or whether the keeper has restarted since. A list that replaces
an empty one counts as changed only once it is in effect (`list_effect`). The removal of a member is
such a change too, and is complete only once that server can confirm no more commits.

A primary that has stopped answering may have reloaded its files since the last poll. So the policy
also covers the settings in those files, and the report of a crash already carries them.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules import synchronous
from watchdog.resources.postgresql.rules.machine import start_window
from watchdog.resources.postgresql.rules.machine.view import KeeperInputs
from watchdog.resources.postgresql.rules.server import (
    PrimaryRecord,
    ServerRole,
    ServerState,
    is_same,
)
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

STREAMING_MS: Final = 60_000
"""How long a member must report that it streams, before a sender counts as that member rather than
as a removed standby with the same name. A standby notices a lost connection sooner; see
`ServerState.is_receiver_silent`."""


class PolicyBarrier(NamedTuple):
    policy: CommitPolicy
    """The primary's present settings."""
    position: int
    """Its WAL position when this process first saw them."""
    is_passed: bool = False
    is_moving: bool = False
    """A removed standby may still confirm commits, so `position` follows that of the primary."""
    accounted_ms: int | None = None
    """Since when streaming members account for all senders with the name of a removed standby."""


def updated(barrier: PolicyBarrier | None, view: KeeperInputs) -> PolicyBarrier | None:
    return _current(barrier, view) if view.is_primary and not view.unpolled_lists else None


def with_files(view: KeeperInputs, server: ServerState) -> KeeperInputs:
    record, names = view.stored.record, server.names_in_files
    if record is None or record.node != view.node:
        return view._replace(unpolled_lists=frozenset())
    if server.is_known:
        view = view._replace(unpolled_lists=start_window.lists(view, server))
        is_ruled_out = server.role is ServerRole.PRIMARY and not view.poll.is_known
        return with_unstored(view, server) if is_ruled_out else view
    if server.is_commit_lowered_in_files and view.policy.is_synchronous:
        view = view._replace(unpolled_lists=view.unpolled_lists | {""})  # it acts like no list
    if names is None or names == view.policy.names:
        return view
    return view._replace(unpolled_lists=view.unpolled_lists | {names})


def with_unstored(view: KeeperInputs, server: ServerState) -> KeeperInputs:
    """Allow for the settings of a primary that is given up before they are stored."""
    names = server.policy.names if server.policy.waits else ""
    return view._replace(unpolled_lists=view.unpolled_lists | ({names} - {view.policy.names}))


def published(
    barrier: PolicyBarrier | None, view: KeeperInputs, own: PrimaryRecord
) -> CommitPolicy:
    """Return the policy to store with `own`, a record that names the local primary."""
    barrier, stored = _current(barrier, view), view.stored
    if barrier.is_passed or stored.policy is None or not is_same(own, stored.record):
        return barrier.policy
    return barrier.policy.succeeding(stored.policy)


def is_verified(view: KeeperInputs, *, is_upheld_by_files: bool) -> bool:
    """Return True if commits wait for the published list until a configuration file changes.

    The poll must follow the reading of the files, which may have been restored without a reload.
    """
    polled = view.poll.policy
    is_loaded = polled.waits and polled.names == view.policy.names
    return is_upheld_by_files and is_loaded


def _current(barrier: PolicyBarrier | None, view: KeeperInputs) -> PolicyBarrier:
    server = view.server
    policy = server.policy.announcing(server.announced_lists)
    standbys = _standby_names(view)
    policy = policy.with_members(standbys, server.senders)
    if view.config.is_automatic and policy.has_wildcard:
        policy = policy._replace(aliases=tuple(sorted(standbys.items())))
    # During a fallback, `pair_primary` awaits the effect, with a barrier of its own.
    has_fallen_back = view.stored.is_alone and view.config.may_fall_back
    if server.policy.names and view.list_effect.is_in_doubt and not has_fallen_back:
        policy = policy._replace(waits=False)
    if barrier is None or barrier.policy != policy:
        barrier = PolicyBarrier(policy, server.position)
    barrier = _with_removed(barrier, view, standbys)
    caught_up = [name for name, flushed in server.flushed_by if flushed >= barrier.position]
    is_met = synchronous.read(policy.names).is_met_by(caught_up) and not barrier.is_moving
    return barrier._replace(is_passed=barrier.is_passed or is_met)


def _with_removed(
    barrier: PolicyBarrier, view: KeeperInputs, standbys: Mapping[str, str]
) -> PolicyBarrier:
    streaming = [name for node, name in standbys.items() if _reports_streaming(view, node)]
    is_accounted = not _can_removed_confirm(view, streaming)
    accounted_ms = view.since(barrier.accounted_ms, holds=is_accounted)
    is_moving = _can_removed_confirm(view, ()) and not view.has_lasted(accounted_ms, STREAMING_MS)
    position = view.server.position if barrier.is_moving else barrier.position
    return barrier._replace(position=position, is_moving=is_moving, accounted_ms=accounted_ms)


def _standby_names(view: KeeperInputs) -> dict[str, str]:
    """Return the last known `application_name` of each other member."""
    members = view.config.members if view.config.is_automatic else view.payloads
    names = dict(view.stored.policy.aliases if view.stored.policy else ())
    for node, payload in view.payloads.items():
        if payload.profile and payload.profile.application_name:
            names[node] = payload.profile.application_name
    return {node: names.get(node) or node for node in members if node != view.node}


def _reports_streaming(view: KeeperInputs, node: str) -> bool:
    payload = view.payloads.get(node)
    return payload is not None and payload.is_streaming and not payload.is_keeper_down


def _can_removed_confirm(view: KeeperInputs, of_members: Collection[str]) -> bool:
    """Return True if a former member may be among the senders, apart from those `of_members`."""
    names = {name.lower() for name in view.policy.removed(view.config.members).values()}
    connected = Counter(map(str.lower, (*view.server.senders, *view.server.starting_senders)))
    others = (connected - Counter(map(str.lower, of_members))).elements()
    suspects = [name for name in others if name in names or "" in names]
    return synchronous.read(view.server.policy.names)._replace(need=1).is_met_by(suspects)

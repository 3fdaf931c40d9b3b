"""Decides which replication slots a server must have.

A *member slot* is the `primary_slot_name` of a member. It exists only on the primary. Other slots
are not quorumdog's, so they are reported but not dropped. The exception is a logical failover slot
left on a former primary: PostgreSQL cannot synchronize that slot until the old copy is dropped.
"""

import re
import zlib
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules.local_state import LocalState, MemberInfo

AWAITED: Final = "synchronized_standby_slots"
ABANDONED_S: Final = 15.0
"""A slot that is inactive for this long is not merely between two connections."""


class ReplicationSlot(NamedTuple):
    """A row of `pg_replication_slots`."""

    name: str
    is_physical: bool = True
    is_active: bool = False
    is_invalid: bool = False
    holds_xmin: bool = False
    retained_mib: int = 0
    is_failover: bool = False
    is_synced: bool = False
    idle_s: float = 0.0


def default_name(node: str) -> str:
    """Return the slot name for a node that has never been a standby."""
    plain = re.sub(r"[^a-z0-9_]", "_", node)[:44]
    suffix = "" if plain == node else f"_{zlib.crc32(node.encode()):08x}"
    return f"quorumdog_{plain}{suffix}"


def names_in(setting: str) -> tuple[str, ...]:
    return tuple(re.findall(r"\w+", setting.lower()))


def learning(
    local: LocalState,
    members: Collection[str],
    peers: Mapping[str, MemberInfo],
    existing: Collection[str],
) -> LocalState:
    """Return `local` updated with the slot names that the other members use.

    If they use slots, a local primary also gets a `primary_slot_name`, for later use as a standby.
    """
    stored = local.stored
    known = {**stored.slots, **{node: info.slot for node, info in peers.items() if info.is_up}}
    used = {node: slot for node, slot in known.items() if slot and node in members}
    retired = {*stored.retired_slots, *stored.slots.values()} - {*used.values()}
    retired &= {*existing}
    local = local.storing(stored._replace(slots=used, retired_slots=tuple(sorted(retired))))
    default = default_name(local.node)
    if local.slot in (default_name(node) for node in members if node != local.node):
        # A base backup has copied this slot name from another node.
        local = local.storing(local.stored._replace(suspended_slot=default))
        local = local.after({"primary_slot_name": ""})
    if local.is_standby or local.slot not in ("", default, *used.values()):
        return local
    local = local.storing(local.stored._replace(suspended_slot=""))
    return local.after({"primary_slot_name": default if used else ""})


def using_free_slot(local: LocalState, primary: MemberInfo | None) -> LocalState:
    """Return `local` with `primary_slot_name` set only if that slot is free on the primary.

    Otherwise the standby streams without a slot: waiting for one could block synchronous commits.
    """
    is_free = primary is not None and local.slot in primary.free_slots
    used, suspended = (local.slot, "") if is_free else ("", local.slot)
    stored = local.stored._replace(suspended_slot=suspended)
    return local.storing(stored).after({"primary_slot_name": used})


def is_member_slot(local: LocalState, slot: ReplicationSlot) -> bool:
    """Return True if another member uses or has used `slot`."""
    stored = local.stored
    return slot.is_physical and slot.name in (*stored.slots.values(), *stored.retired_slots)


def obsolete_on_primary(local: LocalState, slot: ReplicationSlot, limit_mib: int | None) -> bool:
    """Return True if the primary must drop `slot`. A current member's slot is then recreated.

    `limit_mib` is how much WAL an abandoned slot may retain; None for no limit.
    """
    if slot.is_active or not is_member_slot(local, slot):
        return False
    is_harmful = limit_mib is not None and (slot.holds_xmin or slot.retained_mib > limit_mib)
    is_retired = slot.name in local.stored.retired_slots
    return slot.is_invalid or (slot.idle_s >= ABANDONED_S and (is_harmful or is_retired))


def obsolete_on_standby(local: LocalState, slot: ReplicationSlot, primary: MemberInfo) -> bool:
    """Return True if this standby must drop `slot`, a leftover from its time as the primary."""
    is_stale_copy = slot.is_failover and not slot.is_synced and slot.name in primary.failover_slots
    return not slot.is_active and (is_member_slot(local, slot) or is_stale_copy)


def inheriting_awaited(local: LocalState, primary: MemberInfo) -> LocalState:
    """Return `local` with the `synchronized_standby_slots` to use once this standby is promoted.

    The list is copied from the primary, with this standby's slot replaced by the primary's slot.
    """
    turned = {primary.slot if name == local.slot else name for name in primary.awaited_slots}
    awaited = sorted(turned & {*local.stored.slots.values()})
    return local.storing(local.stored._replace(awaited_slots=tuple(awaited)))


def awaiting(local: LocalState, kept: Iterable[str], available: Collection[str]) -> LocalState:
    """Return `local` with `synchronized_standby_slots` set to `kept` plus inherited slots.

    Inherited slots come from the former primary's list. Each is added only once it is in
    `available`; otherwise logical decoding would wait for a node that is down.
    """
    pending = local.stored.awaited_slots
    wanted = tuple(dict.fromkeys([*kept, *(name for name in pending if name in available)]))
    rest = tuple(name for name in pending if name not in wanted)
    local = local.storing(local.stored._replace(awaited_slots=rest))
    if wanted == names_in(local.settings[AWAITED]):
        return local
    return local.after({AWAITED: ",".join(wanted)})

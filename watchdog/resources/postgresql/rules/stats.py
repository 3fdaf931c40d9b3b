"""Computes replication statistics for `status`: standby lag, and what a failover would lose.

Only the primary knows its standbys' positions. A failover loses no acknowledged commit if every
commit waits until a member's standby has flushed it. Setting `synchronous_standby_names` is not
enough to ensure that.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final, NamedTuple

from watchdog.conditions import postgresql_advice
from watchdog.conditions.model import Report
from watchdog.resources.postgresql.rules import (
    conninfo,
    readiness,
    settings,
    socket_clients,
    synchronous,
)
from watchdog.resources.postgresql.rules.readiness import STALL_MS
from watchdog.resources.postgresql.rules.server import IS_STREAMING, position_of
from watchdog.resources.postgresql.rules.synchronous import ANY_NAME, COMMITS_WAIT

QUERY: Final = f"""
SELECT json_build_object(
  'role', CASE WHEN pg_is_in_recovery() THEN 'standby' ELSE 'primary' END,
  'synchronous', current_setting('synchronous_standby_names'),
  'synchronous_commit', current_setting('synchronous_commit'),
  'commits_wait', {COMMITS_WAIT},
  'flush_lsn', CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_flush_lsn() END,
  'sessions', CASE WHEN NOT pg_is_in_recovery() THEN {readiness.SESSIONS} END,
  '{socket_clients.KEY}', CASE WHEN NOT pg_is_in_recovery() THEN {socket_clients.QUERY} END,
  'names_overridden', coalesce(current_setting('{settings.SAVED_STANDBY_NAMES}', true), '') <> '',
  'streaming', {IS_STREAMING},
  'behind_bytes', (SELECT greatest(0, latest_end_lsn - flushed_lsn)
                   FROM pg_stat_wal_receiver WHERE status = 'streaming'),
  'replay_paused', CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END,
  'replay_delayed', current_setting('recovery_min_apply_delay') <> '0'
     AND EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE wait_event = 'RecoveryApplyDelay'),
  'replay_lsn', CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() END,
  'replay_behind_bytes', CASE WHEN pg_is_in_recovery() AND pg_last_wal_receive_lsn() IS NOT NULL
     THEN greatest(0, pg_last_wal_receive_lsn() - pg_last_wal_replay_lsn()) END,
  'standbys', CASE WHEN pg_is_in_recovery() THEN '[]' ELSE
     (SELECT coalesce(json_agg(json_build_object(
         'application_name', application_name,
         'address', client_addr,
         'state', state,
         'sync', sync_state,
         'flush_lsn', flush_lsn,
         'behind_bytes', greatest(0, pg_current_wal_flush_lsn() - flush_lsn),
         'behind_s', round(extract(epoch FROM coalesce(flush_lag, '0'))::numeric, 3),
         'replay_behind_bytes', flush_lsn - least(flush_lsn, replay_lsn),
         'is_standby', replay_lsn IS NOT NULL AND logical IS NULL
       ) ORDER BY backend_start DESC), '[]')
      FROM pg_stat_replication LEFT JOIN
        (SELECT active_pid, database FROM pg_replication_slots) AS slot (pid, logical) USING (pid)
      WHERE flush_lsn IS NOT NULL AND (logical IS NULL OR sync_state <> 'async')) END),
  pg_conf_load_time()
"""  # noqa: S608 constants only
NAME_SIZE_MAX: Final = 63
GIB: Final = 1 << 30
FREE_MS: Final = 80
"""The time in ms that the kernel needs to free each GiB of a killed server's shared memory."""
STEP_MS: Final = 100
RECEIVE_STALL_MS: Final = 5000


class LeaseTimes(NamedTuple):
    """The lease deadlines, in ms after the last renewal that a quorum acknowledged."""

    soft: int
    """When the node begins to release the VIPs and stop its workloads."""
    slack: int
    hard: int
    """When all resources must have stopped."""


class SynchronousSince:
    """Tracks the LSN at which commits became synchronous. A failover may lose earlier commits."""

    def __init__(self) -> None:
        self.position: int | None = None
        self.is_list_in_doubt = False

    def update(self, found: Mapping[str, Any]) -> None:
        """Store the flush position when commits become synchronous; clear it when that ends."""
        if self.is_list_in_doubt or not (found["flush_lsn"] and _is_synchronous(found)):
            self.position = None
        elif self.position is None:
            self.position = position_of(found["flush_lsn"])


class StandbyProgress:
    """Compares a standby's positions with the one that the primary's node has published.

    The server's own view is not enough: it shows a silent connection as streaming and up to date
    until `wal_receiver_timeout`.
    """

    def __init__(self) -> None:
        self._waiting: dict[str, tuple[int, int]] = {}
        """For each of "receive" and "replay" that is behind: its WAL position, and the time since
        which that position has not advanced."""

    def update(self, sample: Mapping[str, Any], reached: int | None, now_ms: int) -> dict[str, Any]:
        """Return the standby's replay lag, and whether receiving or replay has stalled.

        `reached` is the primary's WAL position; None while no primary is confirmed.
        """
        if reached is None or not sample.get("replay_lsn"):
            self._waiting.clear()
            return {"replay_lag_bytes": None, "receive_stalled": False, "replay_stalled": False}
        replayed = position_of(sample["replay_lsn"])
        received = replayed + int(sample["replay_behind_bytes"] or 0)
        end = max(reached, received + int(sample["behind_bytes"] or 0))
        return {
            "replay_lag_bytes": end - replayed,
            "receive_stalled": self._wait_ms("receive", received, end, now_ms) >= RECEIVE_STALL_MS,
            "replay_stalled": self._wait_ms("replay", replayed, received, now_ms) >= STALL_MS,
        }

    def _wait_ms(self, step: str, position: int, target: int, now_ms: int) -> int:
        before, since_ms = self._waiting.pop(step, (position, now_ms))
        if position >= target:
            return 0
        since_ms = since_ms if position == before else now_ms
        self._waiting[step] = position, since_ms
        return now_ms - since_ms


class StalledStandbys:
    """Finds the connected standbys that lack WAL and confirm none, as the primary sees them."""

    def __init__(self) -> None:
        self._since_ms: dict[tuple[str, str], int] = {}

    def update(self, facts: Mapping[str, Any], now_ms: int) -> list[str]:
        rows = facts.get("standbys", ())
        behind = ((row["node"], row["flush_lsn"]) for row in rows if row["behind_bytes"])
        self._since_ms = {key: self._since_ms.get(key, now_ms) for key in behind}
        return [node for (node, _), ms in self._since_ms.items() if now_ms - ms >= RECEIVE_STALL_MS]


def awaiting_first_list(facts: Mapping[str, Any], wanted: int | None) -> list[str]:
    """Return the standbys that an empty `synchronous_standby_names` is about to list.

    `wanted` is `TaskFindings.wanted_standbys`. A fallback empties the list on purpose.
    """
    if facts.get("role") != "primary" or facts["synchronous"] or facts["names_overridden"]:
        return []
    nodes = [row["node"] for row in facts["standbys"]]
    return nodes if wanted is None or 0 < wanted <= len(nodes) else []


def _is_synchronous(found: Mapping[str, Any]) -> bool:
    need = synchronous.read(found["synchronous"]).need
    return bool(found["commits_wait"]) and need > len(found["outsiders"])


def facts(
    sample: Mapping[str, Any],
    members: Mapping[str, str],
    names: Mapping[str, str],
    since: SynchronousSince | None = None,
) -> dict[str, Any]:
    """Return the replication statistics in `sample`, plus what a failover would lose.

    `members` maps the other nodes with a server to their addresses. `names` maps them to their
    `application_name`, where known. `loss_bytes` and `loss_s` are None if the loss is unknown.
    """
    standbys, others = _assign(sample["standbys"], members, names)
    # A standby that has reconnected may still have its old WAL sender.
    confirming = {_client(row) for row in others if row["sync"] != "async"}
    outsiders = sorted(name for name, _ in confirming - {*map(_client, standbys)})
    found = {**sample, "standbys": standbys, "other_receivers": len(others), "outsiders": outsiders}
    found["loss_bytes"] = found["loss_s"] = None
    if since is not None:
        since.update(found)
    if standbys:
        best = min(standbys, key=lambda row: (row["behind_bytes"], row["behind_s"]))
        is_covered = position_of(best["flush_lsn"]) >= ((since and since.position) or 0)
        if _is_synchronous(found) and is_covered and not (since and since.is_list_in_doubt):
            found["loss_bytes"] = found["loss_s"] = 0
        elif sample["commits_wait"] or best["behind_bytes"]:
            # Otherwise a commit may have returned that not even the primary has flushed.
            found["loss_bytes"], found["loss_s"] = best["behind_bytes"], best["behind_s"]
    return found


def _client(row: Mapping[str, Any]) -> tuple[str, str | None]:
    return row["application_name"], row["address"]


def _assign(
    rows: list[dict[str, Any]], members: Mapping[str, str], names: Mapping[str, str]
) -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
    """Split the `pg_stat_replication` rows into those of members and the rest.

    Rows are matched first by both name and address, then by name, then by address. Neither is
    reliable alone: names need not be unique, and a replication network uses other addresses.
    """
    assigned: dict[str, dict[str, Any]] = {}
    rest = list(rows)
    for wanted in ((True, True), (True, False), (False, True)):
        for node, address in members.items():
            for row in rest if node not in assigned else []:
                has_name = row["application_name"].lower() in (node, names.get(node))
                if row["is_standby"] and (has_name, row["address"] == address) == wanted:
                    assigned[node] = {"node": node, **row}
                    del assigned[node]["is_standby"]
                    rest.remove(row)
                    break
    return [assigned[node] for node in sorted(assigned)], rest


def standby_name(settings: Mapping[str, str], node: str, *, is_standby: bool) -> str | None:
    """Return the server's `application_name` as a standby; None if it cannot be read."""
    try:
        if is_standby:
            return conninfo.effective_name(settings)[:NAME_SIZE_MAX]
        return conninfo.application_name(settings, node)[:NAME_SIZE_MAX]
    except (KeyError, ValueError):
        return None


def hard_needed(memory: int, limits: LeaseTimes) -> int:
    """Return the least `timing.hard`, in ms, in which a killed server can free `memory` bytes."""
    least = limits.soft + limits.slack + memory * FREE_MS // GIB
    return -(-least // STEP_MS) * STEP_MS


def advice(
    found: Mapping[str, Any],
    members: Collection[str],
    *,
    memory: int,
    limits: LeaseTimes,
    can_rewind: bool,
) -> Iterator[Report]:
    """Yield configuration advice from the statistics `found`; `memory` is shared memory bytes."""
    needed = hard_needed(memory, limits)
    if needed > limits.hard:
        yield postgresql_advice.SLOW_TO_STOP.report(
            hard=limits.hard, size=memory / GIB, needed=needed
        )
    if not can_rewind:
        yield postgresql_advice.CANNOT_REWIND.report()
    names = {name.lower() for name in synchronous.read(found["synchronous"]).names}
    if names and not found["commits_wait"]:
        level = found["synchronous_commit"]
        if level in ("on", "remote_apply"):
            yield postgresql_advice.SOME_COMMITS_DO_NOT_WAIT.report()
        else:
            yield postgresql_advice.COMMITS_DO_NOT_WAIT.report(level=level)
    names -= {row["application_name"].lower() for row in found["standbys"]}
    if ANY_NAME in names:
        yield postgresql_advice.ANY_STANDBY_CONFIRMS.report()
    if strangers := names - {ANY_NAME} - {name.lower() for name in members}:
        yield postgresql_advice.UNKNOWN_STANDBYS.report(names=sorted(strangers))

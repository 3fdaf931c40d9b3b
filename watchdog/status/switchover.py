"""Chooses the target of a switchover, and follows it through a series of status replies."""

from collections.abc import Collection
from typing import Final

from watchdog.conditions.alarms import AlarmName
from watchdog.conditions.catalog import CONDITIONS, has_trait
from watchdog.conditions.codes import Code
from watchdog.conditions.model import Trait
from watchdog.conditions.postgresql_codes import PostgresqlCode
from watchdog.conditions.postgresql_failover import LEAVE_ISOLATED
from watchdog.providers.protocol import State
from watchdog.status import health, services
from watchdog.status.reasons import ReasonCode
from watchdog.status.reply import FailoverProblem, StatusReply

WAIT_S: Final = 30.0
SETTLED_S: Final = 0.5
"""How long to ignore a HANDOVER_FAILED alarm, which may be left from an earlier switchover."""
SETTLING_REASONS: Final = (
    ReasonCode.NONE,
    ReasonCode.RECOVERING,
    ReasonCode.SITTING_OUT,
    ReasonCode.SERVICE_DATA,
)
STATE_CODES: Final = (Code.INELIGIBLE, Code.CANNOT_VOTE)
CUT_OFF_CODES: Final = (
    Code.NOT_FOLLOWING,
    PostgresqlCode.NOT_STREAMING.prefixed,
    PostgresqlCode.STANDBY_INCOMPLETE.prefixed,
    PostgresqlCode.LAG_EXCEEDED.prefixed,
    PostgresqlCode.ORDER_FAILED.prefixed,
)
"""The problems of a standby that cannot reach its primary. `--force` cannot supply the WAL."""


class SwitchoverError(Exception):
    """A switchover is refused or has failed. The arguments are the cause and the remedy."""


class NotReadyError(SwitchoverError):
    """The successor took over, but is not ready. The advice only says where to find the cause."""


def choose(body: StatusReply, wanted: str | None, able: Collection[str], *, force: bool) -> str:
    """Return the node to switch over to: `wanted`, or else the best. Raises SwitchoverError.

    A dry run uses this too, so it predicts the real choice. `able` are the nodes that the election
    would accept. `force` accepts any of them, even one that is expected not to serve.
    """
    leader = body["coordinator"]
    if leader is None:
        raise SwitchoverError("there is no coordinator now", "see `quorumdog status`")
    if wanted == leader:
        raise SwitchoverError(f"{leader} is the coordinator already", "")
    best, found = health.switchover(body, wanted)
    names = [wanted] if wanted else [best, *health.successors(body)]
    if force and (forced := next((name for name in names if name in able), None)):
        return forced
    if best and best in able and (not found or is_settling(body, best)):
        return best
    if not found:
        raise SwitchoverError(f"{best} is not eligible", "see `quorumdog status`")
    can_force = best in able and all(one["code"] != Code.CALLED_DEAD for one in found)
    remedies = (found[0]["remedy"], "--force switches over anyway" if can_force else "")
    if any(one["code"] in CUT_OFF_CODES for one in found):
        remedies = (found[0]["remedy"], LEAVE_ISOLATED.format(node=leader))
    raise SwitchoverError(found[0]["text"], "; ".join(filter(None, remedies)))


def obstacles(body: StatusReply) -> dict[str, FailoverProblem]:
    """Return the main obstacle of each standby that is known not to work."""
    names = (x["name"] for x in body["nodes"] if x["role"] == "member")
    others = (name for name in names if name != body["coordinator"])
    return {name: one for name in others for one in health.switchover(body, name).obstacles[:1]}


def is_settling(body: StatusReply, name: str) -> bool:
    """Return whether all obstacles to a switchover to `name` are normal after a start or a move.

    Such obstacles clear by themselves, so it is worth waiting.
    """
    reasons = [row["reason_code"] for row in body["nodes"] if row["name"] == name]
    if not reasons or name == body["coordinator"]:
        return False
    normal = STATE_CODES if reasons[0] in SETTLING_REASONS else ()
    target, found = health.switchover(body, name)
    return bool(target and found) and all(
        one["code"] in normal or has_trait(one["code"], Trait.SETTLING) for one in found
    )


class Progress:
    """Follows a switchover through successive status replies, until it succeeds or fails.

    `now_s` is when the daemon accepted the switchover, and `initial` is the status before that.
    `needed_s` is the time that stopping or starting the services may take. It extends the timeouts
    if the local node does not know the services, as on a witness.
    """

    def __init__(self, initial: StatusReply, now_s: float, needed_s: float = 0) -> None:
        self._needed_s = needed_s
        self._initial = initial
        self._since_s = self._reelected_s = now_s
        self.successor: str | None = None
        """The node that took over; None until one has.

        It is set even if that node has already stepped down again when the next status arrives.
        """

    def is_complete(self, body: StatusReply, now_s: float) -> bool:
        """Return whether the successor's VIPs, hook and services are up. Raises SwitchoverError."""
        if self.successor is None:
            self.successor = self._find_successor(body, now_s)
            if self.successor is None:
                return False
            self._since_s = now_s
        return _is_ready(body, self.successor, now_s - self._since_s, self._needed_s)

    def _find_successor(self, body: StatusReply, now_s: float) -> str | None:
        initial, now, move = self._initial, _coordinator(body), body["last_move"]
        before, elapsed_s = initial["coordinator"], now_s - self._since_s
        if now is not None and now != before:
            return now
        # Another node may have taken over and handed back between two status replies.
        if move and move != initial["last_move"] and move["to"] == before and move["from"]:
            return move["from"]
        if now is None or body["term"] == initial["term"] or not body["coordinator_ready"]:
            self._reelected_s = now_s
        elif now_s - self._reelected_s >= SETTLED_S:  # a voter may know the term first
            what = f"no other node could take over, and {now} was elected again"
            raise SwitchoverError(what, "`quorumdog status` shows the state of the nodes")
        if elapsed_s >= SETTLED_S and (why := handover_failure(body, before)):
            advice = "fix the cause, then try again"
            if any(row["postgresql"] for row in body["nodes"]):
                advice += f"; {LEAVE_ISOLATED.format(node=before)}"
            raise SwitchoverError(why, advice)
        timeout_s = WAIT_S + max(body["handover_timeout_s"], self._needed_s)
        if elapsed_s >= timeout_s:
            advice = "see `quorumdog status` and the log of the nodes for the reason"
            raise SwitchoverError(f"no other coordinator within {timeout_s:g} s", advice)
        return None


def _coordinator(body: StatusReply) -> str | None:
    """Return the name of the coordinator; None if there is none.

    A node that has failed to stop its services or release the VIPs follows no coordinator. The
    states of its peers then show which one leads.
    """
    is_stuck = any(alarm["name"] == AlarmName.OFF_FAILED for alarm in body["alarms"])
    if body["coordinator"] is not None or not is_stuck:
        return body["coordinator"]
    peers = (row for row in body["nodes"] if row["reachable"] and row["name"] != body["local"])
    return next((row["name"] for row in peers if row["state"] == "COORDINATOR"), None)


def handover_failure(body: StatusReply, before: str | None) -> str:
    """Return why the coordinator `before` failed to hand over, or "" if it may still succeed."""
    rows = [row for row in body["nodes"] if row["name"] == before]
    if not rows or AlarmName.HANDOVER_FAILED not in rows[0]["alarms"]:
        return ""
    alarms = body["alarms"] if body["local"] in (before, "") else []
    texts = [one["text"] for one in alarms if one["name"] == AlarmName.HANDOVER_FAILED]
    listed = (one for one in health.problems(body) if one["node"] == before)
    texts += [_with_own_remedy(one) for one in listed if one["code"] == Code.HANDOVER_FAILED]
    return texts[0] if texts else f"{before} remains the coordinator: see `quorumdog status` there"


def _with_own_remedy(failure: FailoverProblem) -> str:
    is_general = failure["remedy"] in ("", CONDITIONS[Code.HANDOVER_FAILED].remedy)
    return failure["text"] if is_general else f"{failure['text']}: {failure['remedy']}"


def _is_ready(body: StatusReply, successor: str, elapsed_s: float, needed_s: float) -> bool:
    """Return whether `successor` has its VIPs, hook and services up. Raises SwitchoverError.

    The wait is limited, because the daemon kills a hook that times out. Older daemons do not report
    whether the hook has ended, and count as ready.
    """
    advice = f"`quorumdog status` and the log on {successor} show the reason"
    if _coordinator(body) != successor:
        raise NotReadyError(_reverted(body, successor), advice)
    if body["coordinator_ready"]:
        return True
    if body["coordinator"] is None:  # only the successor's services show how far it is
        body = {**body, "coordinator": successor}
        if services.have_started(body, successor):
            return True
    if failure := services.failure(body):
        raise NotReadyError(f"{successor} is the coordinator, but {failure}", advice)
    timeout_s = WAIT_S + max(body["hook_timeout_s"], needed_s) + body["external_timeout_s"]
    if elapsed_s >= timeout_s or any(x["state"] == State.MISCONFIGURED for x in body["external"]):
        for one in health.problems(body):
            if one["code"] == Code.EXTERNAL_ABSENT:
                raise SwitchoverError(one["text"], one["remedy"])
    if elapsed_s >= timeout_s:
        what = f"the escalation hook of {successor} has not succeeded within {timeout_s:g} s"
        if waiting := services.waiting(body):
            what = f"{successor} is not ready within {timeout_s:g} s: {waiting}"
        raise NotReadyError(what, advice)
    return False


def _reverted(body: StatusReply, successor: str) -> str:
    """Describe a switchover whose target stepped down before it was ready."""
    move, now = body["last_move"], body["coordinator"]
    why = f": {move['reason']}" if move and move["to"] == now else ""
    result = f"{now} is the coordinator" if now else "there is no coordinator yet"
    return f"switchover failed: {successor} stepped down again{why}; {result}"

"""Explains a change of coordinator from the histories of all nodes, without I/O.

The former coordinator's own history shows why it stepped down. If that node is unreachable, the
other nodes have recorded the reason that it sent, or that it stopped responding. The event behind
that reason is then looked up. Unrelated events and missing information are listed separately.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from watchdog.history.entry import HistoryEntry
from watchdog.history.findings import ending, finding
from watchdog.history.moves import (
    CHANGED,
    WON,
    Move,
    NodeEvent,
    NodeHistory,
    find,
    is_vips_up,
    reason_of,
    tenure,
)
from watchdog.status import legacy
from watchdog.status.reasons import NO_REASON, SERVICE_CODES, Reason, ReasonCode

BEFORE_MS: Final = 15_000
"""How long before a change of coordinator an event may have occurred and still explain it."""
AFTER_MS: Final = 5_000
CLOCK_STEP_MAX_MS: Final = 30_000
"""A computed boot time that shifts by more than this indicates a reboot, not a clock step."""
CLOCK_OFFSET_MAX_MS: Final = 1_000
"""An explanation mentions a node's clock offset if the offset exceeds this."""
OPENED: Final = "history_opened"
AT_START: Final = "start"
"""The `why` field logged when a starting daemon removes the VIPs that its predecessor left."""


KILLED: Final = "the guardian of {former} was killed or crashed; the machine kept running"
KILLED_HINT: Final = "what killed it: `journalctl -k` and the unit's log on {former}"


class ResignationReason(NamedTuple):
    events: tuple[str, ...]
    """The names of the log events that can explain this step-down, in order of preference."""
    text: str
    """The template of the explanation to use if no matching log event was recorded."""
    hint: str


_SERVICE: Final = "the service on {former}, and `quorumdog status` there"
_GUARDIAN: Final = "the guardian's messages in the log of {former}"
_NETWORK: Final = "the network between {former} and the other nodes"
_CLOCK: Final = "what the machine {former} was doing, or its hypervisor: `scheduling` in its status"
REASONS: Final[Mapping[ReasonCode, ResignationReason]] = {
    ReasonCode.UNHEALTHY: ResignationReason(
        ("check_down", "inform_received"), "{former} was reported as unhealthy: {rest}", _SERVICE
    ),
    ReasonCode.ELSEWHERE: ResignationReason(
        ("check_elsewhere",),
        "the service was not running on {former}: {rest}",
        "what moves the service",
    ),
    ReasonCode.POSTGRESQL: ResignationReason(
        (), "PostgreSQL on {former} was unavailable: {rest}", "the log of PostgreSQL on {former}"
    ),
    ReasonCode.FENCE_FAILED: ResignationReason(
        (),
        "fencing failed on {former}: {rest}",
        "the output of the fence agent in the log of {former}",
    ),
    ReasonCode.PRIORITY_LOWERED: ResignationReason(
        ("check_down",),
        "a check lowered the priority of {former}, so another node was preferred",
        _SERVICE,
    ),
    ReasonCode.CALLED_DEAD: ResignationReason(
        ("inform_received",),
        "a quorum of nodes called {former} dead",
        "`event=verdict` in the logs of the other nodes",
    ),
    ReasonCode.STOP: ResignationReason(
        ("stop_requested",),
        "the daemon of {former} was stopped",
        "who stopped it: an upgrade, a shutdown, `journalctl -u quorumdog` on {former}",
    ),
    ReasonCode.NETWORK_LOST: ResignationReason(
        ("network_lost",),
        "{former} lost its network",
        "`ip link`, cable and switch port of {former}",
    ),
    ReasonCode.VIP_LINK_DOWN: ResignationReason(
        (), "the interface of a VIP was down on {former}: {rest}", "`ip link`, cable and switch"
    ),
    ReasonCode.LEASE_LOST: ResignationReason(
        ("guardian_stalled", "node_stalled"),
        "{former} lost contact with a quorum, although its own interface was up{votes}",
        _NETWORK,
    ),
    ReasonCode.GUARDIAN_WENT_OFF: ResignationReason(
        ("guardian_stalled", "node_stalled", "vip_failed", "watchdog_failed", "sentinel_lost"),
        "the guardian of {former} released the VIPs: {rest}",
        _GUARDIAN,
    ),
    ReasonCode.GUARDIAN_SILENT: ResignationReason(
        ("guardian_stalled",), "the guardian of {former} stopped responding", _GUARDIAN
    ),
    ReasonCode.GUARDIAN_LOST: ResignationReason((), KILLED, KILLED_HINT),
    ReasonCode.HOOK_FAILED: ResignationReason(
        ("hook_ended",),
        "the escalation hook of {former} failed",
        "`quorumdog hook test escalation` on {former}",
    ),
    ReasonCode.NOT_ESCALATED: ResignationReason(
        ("ledger_failed", "vip_failed"), "{former} could not take the VIPs in time", _GUARDIAN
    ),
    ReasonCode.VIP_CONFLICT: ResignationReason(
        ("vip_claimed", "alarm"),
        "another machine answered for a VIP",
        "the machine with this hardware address",
    ),
    ReasonCode.SPLIT_BRAIN: ResignationReason(
        (),
        "two coordinators found each other, and both stepped down",
        "report it with the logs of all nodes",
    ),
    ReasonCode.STORAGE_BAD: ResignationReason(
        ("alarm",), "{former} could not save its state", "`df` and `dmesg` on {former}"
    ),
    ReasonCode.MEMBERS_CHANGED: ResignationReason(
        ("members_changed",), "{former} received a newer member list", "`quorumdog status`"
    ),
    ReasonCode.CLOCK_JUMPED: ResignationReason(
        ("clock_jumped",),
        "the machine {former} was suspended or paused",
        "suspend, live migration or snapshots of {former}",
    ),
    ReasonCode.FAILBACK: ResignationReason(
        (),
        "{former} gave the VIPs back to a node of higher priority",
        "`failback` in the configuration file",
    ),
}
REPORT_DELAYS: Final = (ReasonCode.LEASE_LOST, ReasonCode.GUARDIAN_WENT_OFF)
"""The step-down reasons for which a process stall is blamed only if the reason text cites it."""


class Explanation(NamedTuple):
    move: Move
    cause: str
    """A description of what triggered the change of coordinator; "" if unknown."""
    then: tuple[str, ...]
    """Descriptions of what followed the triggering event, in chronological order."""
    away_ms: int | None
    """How long no node held the VIPs; None if unknown."""
    allowed_ms: int
    """The upper bound of the outage after a silent failure; 0 if unknown."""
    besides: tuple[str, ...]
    """Descriptions of other notable events around the change of coordinator."""
    unknown: tuple[str, ...]
    """Descriptions of what could not be determined about the failover, and why."""
    hint: str
    """Where the operator should investigate."""


class _Cause(NamedTuple):
    """The cause of a change of coordinator. `used` lists the log entries that `text` describes."""

    text: str
    hint: str
    used: tuple[HistoryEntry, ...] = ()
    node: str = ""
    """The node whose log entries are quoted in `text`; "" if none are quoted."""


class _MoveContext(NamedTuple):
    move: Move
    former: NodeHistory
    winner: NodeHistory
    histories: Sequence[NodeHistory]
    entries: tuple[HistoryEntry, ...]
    """The former coordinator's entries during its last period as coordinator."""
    since_ms: int
    """The time of the previous change of coordinator; earlier events are ignored."""


def explain(move: Move, histories: Sequence[NodeHistory]) -> Explanation:
    by_name = {history.name: history for history in histories}
    former = by_name.get(move.former, NodeHistory(move.former))
    winner = by_name.get(move.winner, NodeHistory(move.winner))
    since_ms = max((one.at_ms for one in find(histories) if one.term < move.term), default=0)
    context = _MoveContext(move, former, winner, histories, tenure(former, move.term), since_ms)
    result = _cause(context)
    return Explanation(
        move,
        result.text,
        _then(context),
        _away_ms(context),
        _allowed_ms(histories),
        _besides(context, result),
        _unknown(context, result),
        result.hint,
    )


# --- the cause


def _cause(context: _MoveContext) -> _Cause:
    move = context.move
    if not move.former:
        return _Cause("there was no previous coordinator, as when a cluster starts", "")
    is_complete = bool(context.entries) and context.entries[0].event == WON
    for index, entry in enumerate(context.entries):
        if not is_complete and not _is_near(context, entry):
            continue  # the history does not reach back to the former coordinator's election
        match entry.event:
            case "resigns":
                return _resigned(context, reason_of(entry), entry)
            case "node_exited":
                text = f"on {move.former}, {finding(entry)}"
                hint = f"`event=crashed` or the kernel's log on {move.former}: why did it exit?"
                return _Cause(text, hint, (entry,), move.former)
            case "sentinel_acted" if reason_of(entry, "why").code is ReasonCode.GUARDIAN_LOST:
                hint = KILLED_HINT.format(former=move.former)
                return _Cause(KILLED.format(former=move.former), hint, (entry,))
            case "guardian_started" if _last_before(context.entries, index) is not None:
                return _restarted(context, index)
    return _observed_by_peers(context)


def _resigned(context: _MoveContext, reason: Reason, end: HistoryEntry | None) -> _Cause:
    """Explain the reason that the coordinator gave when it stepped down."""
    former, command = context.move.former, _command_with(context, reason.text)
    if legacy.is_member_removal(reason.text, former):
        text = f"an operator removed or replaced {former} with `quorumdog node`"
        return _Cause(text, "", (command.entry,) if command else ())
    if command:
        text = f"on {command.history.name}, {finding(command.entry)}"
        return _Cause(text, "", (command.entry,), command.history.name)
    if reason.code in SERVICE_CODES:
        failures = tuple(entry for entry in context.entries if entry.event == "service_failed")
        hint = f"the log of the service on {former}; after the repair: `quorumdog service reset`"
        return _Cause(
            f"on {former}, the service {legacy.detail(reason.text)}", hint, failures, former
        )
    if reason.code is ReasonCode.DRAINED:
        return _Cause(f"{former} was {reason.text}", "", _maintenance_entries(context, "drain"))
    if reason.code is ReasonCode.SCHEDULED_SWITCHOVER:
        return _Cause(
            f"the time had come for the {reason.text}",
            "",
            _maintenance_entries(context, "switchover"),
        )
    why = REASONS.get(reason.code)
    if why is None:
        return _Cause(f"{former} stepped down: {reason.text}", f"the log of {former}")
    events, delay = why.events, legacy.scheduling_delay(reason.text)
    if reason.code in REPORT_DELAYS and not delay:
        events = tuple(name for name in events if not name.endswith("_stalled"))
    near = [e for e in _near(context) if e.entry.event in events and finding(e.entry)]
    near.sort(key=lambda event: (why.events.index(event.entry.event), -event.entry.no))
    own = [event for event in near if event.history.name == former]
    best = next(iter(own or (near if reason.code is ReasonCode.CALLED_DEAD else [])), None)
    hint = why.hint.format(former=former)
    if best is not None:
        node, is_late = best.history.name, best.entry.event.endswith("_stalled")
        text = f"on {node}, {finding(best.entry)}{_last_output(best)}{_exit_status(best)}"
        return _Cause(text, _CLOCK.format(former=former) if is_late else hint, (best.entry,), node)
    if delay:
        return _Cause(
            f"{former} did not run in time: it woke {delay}", _CLOCK.format(former=former)
        )
    votes = next((e.text("why") for e in context.entries if e.event == "lease_lost"), "")
    votes = f" ({votes})" if votes else ""
    text = why.text.format(former=former, rest=legacy.detail(reason.text), votes=votes)
    return _Cause(text, hint, (end,) if end else ())


def _maintenance_entries(context: _MoveContext, kind: str) -> tuple[HistoryEntry, ...]:
    """Return the log entries of `kind` (drain or switchover) near the change of coordinator."""
    entries = (event.entry for event in _near(context))
    return tuple(e for e in entries if e.event == "planned_work" and e.text("kind") == kind)


def _last_output(event: NodeEvent) -> str:
    """Return a clause with a hook's last output line, or "" if `event` is not a hook's exit."""
    if event.entry.event != "hook_ended":
        return ""
    texts = [
        entry.text("text")
        for entry in event.history.entries
        if entry.event == "hook_output"
        and entry.text("hook") == event.entry.text("hook")
        and abs(entry.at_ms - event.entry.at_ms) < BEFORE_MS
    ]
    return f"; its last output: {texts[-1]}" if texts else ""


def _exit_status(event: NodeEvent) -> str:
    """Return a clause on how a monitored process exited, if `event` is its failed check."""
    if event.entry.event != "check_down":
        return ""
    numbers = re.findall(r"\d+", event.entry.text("reason"))
    for entry in event.history.entries:
        is_near = abs(entry.at_ms - event.entry.at_ms) < BEFORE_MS
        if entry.event == "process_ended" and entry.text("pid") in numbers and is_near:
            return f"; pid {entry.text('pid')} {ending(entry.text('how'))}"
    return ""


def _restarted(context: _MoveContext, index: int) -> _Cause:
    """Explain a failover after which the former coordinator started without having shut down."""
    former, entries = context.move.former, context.entries
    used = (entries[index],)
    last = _last_before(entries, index)
    if last is not None and _is_other_boot(last, entries[index]):
        text = f"the machine {former} rebooted without a shutdown: power loss, reset or panic"
        return _Cause(text, f"power supply, remote console and kernel log of {former}", used)
    if context.move.reason.code is ReasonCode.NODE_DIED:
        return _Cause(KILLED.format(former=former), KILLED_HINT.format(former=former), used)
    text = (
        f"all processes of the daemon on {former} died at the same time, without a clean shutdown"
    )
    return _Cause(text, f"what killed them: `journalctl -k` and the unit's log on {former}", used)


def _observed_by_peers(context: _MoveContext) -> _Cause:
    """Explain a change of coordinator from the reason that the other nodes recorded."""
    former, reason = context.move.former, context.move.reason
    if reason.code is ReasonCode.NODE_DIED:
        text = f"the daemon of {former} died: its guardian or its node process exited unexpectedly"
        return _Cause(text, f"the unit's log and `journalctl -k` on {former}")
    if reason.code is ReasonCode.SILENT:
        text = f"{former} stopped responding: it lost power or its network, or its processes hung"
        return _Cause(text, f"power, cable and console of {former}")
    if reason.code not in (ReasonCode.NONE, ReasonCode.FIRST_SEEN):
        return _resigned(context, reason, None)
    return _Cause("", f"the log of {former}")


def _last_before(entries: Sequence[HistoryEntry], index: int) -> HistoryEntry | None:
    """Return the last entry before the daemon start at `index`, or None if there is none.

    A starting daemon writes `history_opened` before the entries that it queued during start-up.
    """
    opened = [number for number in range(index) if entries[number].event == OPENED]
    end = opened[-1] if opened else index
    return entries[end - 1] if end else None


def _is_other_boot(last: HistoryEntry, first: HistoryEntry) -> bool:
    """Return whether the machine rebooted between two entries.

    CLOCK_BOOTTIME restarts at a reboot. After a short uptime it may already have passed its old
    value, so the boot times are compared as well.
    """
    booted_ms = [entry.at_ms - entry.boot_ms for entry in (last, first)]
    return first.boot_ms < last.boot_ms or abs(booted_ms[1] - booted_ms[0]) > CLOCK_STEP_MAX_MS


def _command_with(context: _MoveContext, reason: str) -> NodeEvent | None:
    """Find the log entry of the `switchover` command that was given `reason`, on any node."""
    for event in reversed(_near(context)):
        entry = event.entry
        is_command = entry.event == "command_received" and entry.text("command") == "switchover"
        if is_command and entry.text("reason")[: len(reason)] == reason:
            return event
    return None


# --- events near the move


def _is_near(context: _MoveContext, entry: HistoryEntry) -> bool:
    at_ms = context.former.at_ms(entry)
    return context.move.at_ms - BEFORE_MS <= at_ms <= context.move.at_ms + AFTER_MS


def _near(context: _MoveContext) -> list[NodeEvent]:
    """Return all nodes' log entries around the change of coordinator, in chronological order."""
    since_ms = max(context.since_ms, context.move.at_ms - BEFORE_MS)
    result = [
        NodeEvent(history, entry, context.move.term)
        for history in context.histories
        for entry in history.entries
        if since_ms <= history.at_ms(entry) <= context.move.at_ms + AFTER_MS
    ]
    return sorted(result, key=lambda event: event.at_ms)


# --- the consequences


def _then(context: _MoveContext) -> tuple[str, ...]:
    move = context.move
    texts = []
    if _teardown(context) is not None:
        texts.append(f"{move.former} gave up the VIPs")
    by_name = {history.name: history for history in context.histories}
    for term, name in move.tried:
        entries = tenure(by_name.get(name, NodeHistory(name)), term + 1)
        reason = next((reason_of(e) for e in entries if e.event == "resigns"), NO_REASON)
        texts.append(
            f"{name} was elected, but did not take the VIPs{_step_down_suffix(reason, name)}"
        )
    won = next((e for e in _winner_entries(context) if e.event == "elected"), None)
    votes = won.text("votes").replace(",", " and ") if won else ""
    texts.append(f"{move.winner} was elected{f' with the votes of {votes}' if votes else ''}")
    steps = sorted(_takeover_steps(context), key=lambda step: step[0])
    texts += [text for _, text in steps]
    hook = next((e for e in _winner_entries(context) if e.event == "hook_exited"), None)
    if _vips_up(context) is not None:
        texts.append(f"{move.winner} took the VIPs")
    elif target := _pending_fence(context, steps[-1][0] if steps else 0):
        remedy = f"if it is powered off: `quorumdog service fenced {target}`"
        texts.append(f"{move.winner} is waiting until {target} is fenced ({remedy})")
    elif context.winner.entries:
        texts.append(f"{move.winner} did not take the VIPs")
    if hook is not None and hook.text("hook") == "escalation":
        texts.append(
            f"its escalation hook ended after {_seconds(hook.integer('ms'))}: {hook.text('why')}"
        )
    return (*texts, *_services(context))


def _takeover_steps(context: _MoveContext) -> Iterator[tuple[int, str]]:
    """Yield the time and description of each fencing, and of the promotion of PostgreSQL."""
    move, entries = context.move, _winner_entries(context)
    for history in context.histories:
        for entry in history.entries:
            if entry.event == "service_ordered" and entry.text("action") == "fenced":
                after_ms = history.at_ms(entry) - move.at_ms
                if after_ms >= 0 and (move.delay_ms is None or after_ms <= move.delay_ms):
                    text = f"{entry.text('by')} confirmed that {entry.text('service')} is fenced"
                    yield history.at_ms(entry), text
    for entry in entries:
        if entry.event == "fenced":
            yield context.winner.at_ms(entry), f"{move.winner} fenced {entry.text('target')}"
    orders = (entry for entry in entries if entry.event == "order_done")
    promotions = (e for e in orders if legacy.is_promotion(e.text("action"), e.text("order")))
    if promoted := next(promotions, None):
        at_ms, lost = context.winner.at_ms(promoted), promoted.integer("lost")
        why = f", because {promoted.text('why')}" if promoted.text("why") else ""
        yield at_ms, f"PostgreSQL on {move.winner} was promoted{why}"
        loss = f"{'at least ' if lost else ''}{lost} bytes were lost"
        yield at_ms, loss if promoted.text("lost") else "the loss is unknown"


def _pending_fence(context: _MoveContext, since_ms: int) -> str:
    """Return the node that the winner has been trying to fence since `since_ms`, or ""."""
    entries = _winner_entries(context)
    if context.move.delay_ms is not None or entries[-1:] != context.winner.entries[-1:]:
        return ""  # it has taken the VIPs, or has resigned
    attempts = (e for e in reversed(entries) if e.event == "fencing")
    return next((e.text("target") for e in attempts if context.winner.at_ms(e) > since_ms), "")


def _services(context: _MoveContext) -> tuple[str, ...]:
    """Describe the first start of each service on the new coordinator, ignoring restarts."""
    texts: dict[str, str] = {}
    for entry in _winner_entries(context):
        if entry.event in ("service_started", "service_promoted"):
            what = f"{entry.event.removeprefix('service_')} the service {entry.text('service')}"
            texts.setdefault(
                what, f"{context.move.winner} {what} in {_seconds(entry.integer('took_ms'))}"
            )
    return tuple(texts.values())


def _step_down_suffix(reason: Reason, former: str) -> str:
    """Return why an elected node stepped down, as the end of a sentence."""
    if reason.code is ReasonCode.NOT_ESCALATED:
        return " in time"
    rest = legacy.detail(reason.text)
    if reason.code in SERVICE_CODES:
        return f": the service {rest}"
    why = REASONS.get(reason.code)
    text = why.text.format(former=former, rest=rest, votes="") if why else reason.text
    return f": {text}" if text else ""


def _winner_entries(context: _MoveContext) -> tuple[HistoryEntry, ...]:
    """Return the new coordinator's entries from its election until it resigns or is re-elected."""
    entries, term = context.winner.entries, context.move.term
    start = next(
        (n for n, e in enumerate(entries) if e.event == "elected" and e.integer("term") == term),
        None,
    )
    if start is None:
        return ()
    after = entries[start + 1 :]
    end = next((n for n, e in enumerate(after) if e.event in ("elected", "resigns")), len(after))
    return entries[start : start + 1 + end]


def _vips_up(context: _MoveContext) -> HistoryEntry | None:
    return next(filter(is_vips_up, _winner_entries(context)), None)


def _teardown(context: _MoveContext) -> HistoryEntry | None:
    """Return the entry for the former coordinator's removal of the VIPs, if it logged one."""
    kinds = ("going_off", "sentinel_acted")
    off = (e for e in context.entries if e.event in kinds and e.text("why") != AT_START)
    return next((entry for entry in off if _is_near(context, entry)), None)


def _away_ms(context: _MoveContext) -> int | None:
    """Return how long no node held the VIPs, or None if unknown.

    After a silent failure, the time is measured from the last message of the failed node.
    """
    up = _vips_up(context)
    off = _teardown(context)
    if up is None or (_has_left(context) and context.move.reason.code is not ReasonCode.SILENT):
        return None
    off_ms = _last_heard_ms(context) if off is None else context.former.at_ms(off)
    return None if off_ms is None else max(0, context.winner.at_ms(up) - off_ms)


def _last_heard_ms(context: _MoveContext) -> int | None:
    """Return the last time that any node received a message from the former coordinator."""
    heard = [
        event.at_ms - event.entry.integer("silent_ms")
        for event in _near(context)
        if event.entry.event == CHANGED
        and event.entry.text("was") == context.move.former
        and event.entry.text("silent_ms")
    ]
    return max(heard, default=None)


def _allowed_ms(histories: Sequence[NodeHistory]) -> int:
    opened = [e for h in histories for e in h.entries if e.event == OPENED]
    return max((entry.integer("outage_ms") for entry in opened), default=0)


# --- other events and missing information


def _besides(context: _MoveContext, result: _Cause) -> tuple[str, ...]:
    """Describe the notable events around a failover other than its cause, without duplicates."""
    texts: dict[str, None] = {}
    for event in _near(context):
        text = finding(event.entry)
        if event.entry.text("on") not in ("", event.history.name):
            continue  # every node logs maintenance; report it only where it was issued
        if text and event.entry not in result.used and not _is_same(event, result):
            texts.setdefault(f"on {event.history.name}, {text}")
    return tuple(texts)


def _is_same(event: NodeEvent, result: _Cause) -> bool:
    """Return whether `event` is another process's report of the cause already found."""
    entries = (event.entry, *result.used)
    kind, *kinds = (one.event.removeprefix("guardian_").removeprefix("node_") for one in entries)
    return kind in kinds and event.history.name == result.node


def _unknown(context: _MoveContext, result: _Cause) -> tuple[str, ...]:
    texts = []
    if not result.text:
        texts.append(
            f"why {context.move.former} is no longer the coordinator: no history records it"
        )
    if _has_left(context):
        texts.append(f"what happened on {context.move.former}: it is no longer a member")
    for history in context.histories:
        if history.error:
            texts.append(f"what happened on {history.name}: {history.error}")
            continue
        if history.name == context.move.former and not _reaches_back(context):
            texts.append(f"what happened on {history.name}: its history begins after the move")
        lost = sum(e.integer("count") for e in history.entries if e.event == "history_lost")
        if lost:
            texts.append(f"{lost} entries of {history.name}, which could not be written")
        if history.damaged:
            texts.append(f"{history.damaged} entries of {history.name}, which are damaged")
        if history.newer:
            texts.append(f"{history.newer} entries of {history.name} by a newer version")
        if abs(history.ahead_ms) > CLOCK_OFFSET_MAX_MS:
            direction = "ahead" if history.ahead_ms > 0 else "behind"
            text = f"exact times: the clock of {history.name} is {_seconds(abs(history.ahead_ms))}"
            texts.append(f"{text} {direction} now")
    return tuple(texts)


def _has_left(context: _MoveContext) -> bool:
    """Return whether the former coordinator is no longer a member, and so was not queried."""
    return bool(context.move.former) and all(
        one.name != context.move.former for one in context.histories
    )


def _reaches_back(context: _MoveContext) -> bool:
    """Return whether the former coordinator's stored history begins before the failover."""
    entries = context.former.entries
    return bool(entries) and context.former.at_ms(entries[0]) <= context.move.at_ms


def _seconds(ms: int) -> str:
    return f"{ms / 1000:.2f} s" if ms < 10_000 else f"{ms / 1000:.0f} s"

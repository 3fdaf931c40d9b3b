"""Explains a change of coordinator from the histories of all nodes, without I/O.

The former coordinator's own history shows why it stepped down. If that node is unreachable, the
other nodes' histories are used: they show either the reason that it sent, or that it stopped
responding. The explanation adds the underlying event, such as a failed check. Unrelated events and
missing information are listed separately.
"""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from watchdog.history.downtime import (
    ABOUT,
    AT_LEAST,
    AT_MOST,
    PLANNED,
    Downtime,
    MoveEvidence,
    includes_pause,
    measure,
)
from watchdog.history.fields import (
    exited_pid,
    is_promotion,
    reason_of,
    scheduling_delay_ms,
    voter_replies,
)
from watchdog.history.findings import ending, failed_handover, finding, is_cpu_steal
from watchdog.history.moves import (
    AT_START,
    CHANGED,
    LOST,
    OPENED,
    WON,
    Move,
    NodeEvent,
    NodeHistory,
    Overlap,
    find,
    find_overlap,
    is_vips_up,
    tenure,
)
from watchdog.history.resignations import KILLED, KILLED_HINT, REASONS
from watchdog.log.history_format import HistoryEntry
from watchdog.status import legacy, legacy_reasons
from watchdog.status.legacy import VIP_ANSWERS
from watchdog.status.reasons import NO_REASON, SERVICE_CODES, Reason, ReasonCode, ReasonForm
from watchdog.status.two_node import FIREWALL_HINT
from watchdog.status.voters import VoterReply

BEFORE_MS: Final = 15_000
"""How long before a change of coordinator an event may have occurred and still explain it."""
AFTER_MS: Final = 5_000
CLOCK_STEP_MAX_MS: Final = 30_000
"""The largest shift of a machine's boot time that is attributed to a change of its clock.

The boot time is computed from each log entry, as wall-clock time minus uptime. A larger shift
between two entries means that the machine has rebooted.
"""
CLOCK_OFFSET_MAX_MS: Final = 1_000
"""An explanation mentions a node's clock offset if the offset exceeds this."""
SKEW_MS: Final = 100
"""The tolerance for comparing timestamps of two nodes, after correcting their clock offset."""
STARTUP_MS: Final = 5_000
"""Stalls this soon after the start of a node process are normal: its modules are being loaded."""
LINES_MAX: Final = 20
"""The maximum number of failed elections, and of other events, that an explanation lists."""
LATER_MAX: Final = 3
SILENT_MIN_MS: Final = 1_000
"""The shortest plausible outage after a coordinator has stopped responding.

The outage may have to be measured from when the other nodes noticed the failure. A result below
this value has missed most of it, so the duration is reported as unknown.
"""
EXIT_MS: Final = 60_000
"""The longest time between a failed process check and the logged exit that explains it.

A crashed process may take long to exit, for example while it writes a large core dump.
"""
NOTICEABLE_MS: Final = 100
"""The shortest delay between adding the VIPs and the services being ready that is reported."""


_CLOCK: Final = "the load on {former}, what may have stopped its processes, and its CPU steal"
_STEAL: Final = "the load on the hypervisor of {former}"
REPORT_DELAYS: Final = (ReasonCode.LEASE_LOST, ReasonCode.GUARDIAN_WENT_OFF)
"""The reasons for stepping down that are logged with any scheduling delay that preceded them.

Without such a delay, a logged process stall is not reported as the cause.
"""


class Explanation(NamedTuple):
    """Everything that `quorumdog why` reports about one change of coordinator."""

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
    away_bound: str = ""
    """How `away_ms` relates to the outage that clients saw: `about`, `at_least` or `at_most`."""
    ready_after_ms: int | None = None
    """The time from adding the VIPs until the escalation hook and the services were ready.

    None if it is unknown or shorter than NOTICEABLE_MS.
    """
    now: tuple[str, ...] = ()
    """While no node holds the VIPs: descriptions of what prevents a takeover."""
    since: tuple[str, ...] = ()
    """Descriptions of later handovers that failed or whose result is unknown."""
    is_certain: bool = True
    """Whether a reported outage is certain; False if an unreachable node may hold the VIPs."""
    overlap: Overlap | None = None
    """The period in which both nodes of a two-node cluster held the VIPs (split brain), if any."""
    is_vip_answering: bool = False
    """True if the standby of a two-node cluster has lost its peer, but a VIP still answers.

    The coordinator is then probably still serving clients.
    """
    downtime: Downtime | None = None
    """From the first symptom until service; None if `away_ms` is, and after a split brain."""
    includes_pause: bool = False


class _Cause(NamedTuple):
    """The cause of a change of coordinator. `used` lists the log entries that `text` describes."""

    text: str
    hint: str
    used: tuple[HistoryEntry, ...] = ()
    node: str = ""
    """The node whose log entries are quoted in `text`; "" if none are quoted."""
    had_service: bool = False
    """True if clients were served until the former coordinator removed its VIPs.

    The outage then began exactly at that removal. After a failed check, it may have begun earlier.
    """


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
    moves = find(histories)
    earlier = [one for one in moves if one.term < move.term]
    entries = tenure(former, move.tried[0][0] if move.tried else move.term)
    since_ms = max((one.at_ms for one in earlier), default=0)
    context = _MoveContext(move, former, winner, histories, entries, since_ms)
    result = _cause(context)
    if earlier and _is_failed_switchover(context, earlier[-1]):
        result = result._replace(text=f"the switchover to {move.former} failed: {result.text}")
    state = histories[0].current
    is_vip_answering = not move.winner and state is not None and state.vip_answers
    if is_vip_answering and move.reason.code is ReasonCode.SILENT:
        text = f"{move.former} stopped responding to {histories[0].name}, but is probably running"
        result = _Cause(text, FIREWALL_HINT.format(peer=move.former))
    overlap = _overlap(context)
    away_ms, bound = (0, ABOUT) if overlap else _away(context, result)
    is_newest = len(earlier) + 1 >= len(moves)
    evidence = None if overlap or away_ms is None else _move_evidence(context, away_ms, bound)
    return Explanation(
        move,
        result.text,
        _then(context),
        away_ms,
        0 if _is_pair(context) or move.awaited or move.arrived_ms else _allowed_ms(histories),
        _besides(context, result),
        _unknown(context, result),
        result.hint,
        bound,
        _ready_after_ms(context),
        obstacles(histories[0]) if move.delay_ms is None else (),
        _since(context) if is_newest else (),
        _is_certain(context),
        overlap,
        is_vip_answering,
        measure(evidence) if evidence else None,
        evidence is not None and includes_pause(evidence),
    )


def away_text(found: Explanation) -> str:
    """Return how long the VIPs were unavailable, such as `at least 0.04 s`; "" if unknown."""
    if found.away_ms is None:
        return ""
    return f"{found.away_bound.replace('_', ' ')} {found.away_ms / 1000:.2f} s"


def outage_text(found: Explanation) -> str:
    """Return the headline for an outage without a coordinator."""
    if found.is_vip_answering:
        return f"no coordinator is reachable, but {VIP_ANSWERS}"
    return "no node has the VIPs" if found.is_certain else "no reachable node has the VIPs"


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
                return _Cause(text, hint, (entry,), move.former, had_service=True)
            case "sentinel_acted" if reason_of(entry, "why").code is ReasonCode.GUARDIAN_LOST:
                hint = KILLED_HINT.format(former=move.former)
                return _Cause(KILLED.format(former=move.former), hint, (entry,), had_service=True)
            case "guardian_started" if _last_before(context.entries, index) is not None:
                return _restarted(context, index)
    return _observed_by_peers(context)


def _resigned(context: _MoveContext, reason: Reason, end: HistoryEntry | None) -> _Cause:
    """Explain the reason that the coordinator gave when it stepped down."""
    former, command = context.move.former, _command_with(context, reason.text)
    if legacy.move_form(reason.form, reason.text, former) is ReasonForm.REMOVAL:
        text = f"an operator removed or replaced {former} with `quorumdog node`"
        return _Cause(text, "", (command.entry,) if command else ())
    if command:
        text = f"on {command.history.name}, {finding(command.entry)}"
        return _Cause(text, "", (command.entry,), command.history.name, had_service=True)
    if reason.code in SERVICE_CODES:
        failures = tuple(entry for entry in context.entries if entry.event == "service_failed")
        hint = f"the log of the service on {former}; after the repair: `quorumdog service reset`"
        return _Cause(f"on {former}, the service {reason.detail}", hint, failures, former)
    if reason.code is ReasonCode.DRAINED:
        return _Cause(f"{former} was {reason.text}", "", _maintenance_entries(context, "drain"))
    if reason.code is ReasonCode.SCHEDULED_SWITCHOVER:
        return _Cause(
            f"the time had come for the {reason.text}",
            "",
            _maintenance_entries(context, "switchover"),
        )
    if reason.code is ReasonCode.LEASE_LOST and (stopped := _stopped_voters(context)):
        return stopped
    if reason.code is ReasonCode.SPLIT_BRAIN and _is_pair(context):
        text = f"split brain: {former} kept the VIPs after a takeover, until the nodes met again"
        return _Cause(text, "the network between the nodes, and what both did meanwhile")
    why = REASONS.get(reason.code)
    if why is None:
        return _Cause(f"{former} stepped down: {reason.text}", f"the log of {former}")
    events, delay = why.events, _relevant_delay(context, reason)
    if reason.code in REPORT_DELAYS and not delay:
        events = tuple(name for name in events if not name.endswith("_stalled"))
    near = [e for e in _near(context) if e.entry.event in events and finding(e.entry)]
    if end is not None and context.move.at_ms - context.move.lost_ms > AFTER_MS:
        near = [event for event in near if event.at_ms <= context.move.lost_ms + AFTER_MS]
    near = [event for event in near if event.entry.text("subject") in ("", former)]
    near.sort(key=lambda event: (why.events.index(event.entry.event), -event.entry.no))
    own = [event for event in near if event.history.name == former]
    best = next(iter(own or (near if reason.code is ReasonCode.CALLED_DEAD else [])), None)
    hint = why.hint.format(former=former)
    if best is not None:
        node, is_late = best.history.name, best.entry.event.endswith("_stalled")
        text = f"on {node}, {_exit_status(best) or finding(best.entry)}{_last_output(best)}"
        if is_late:
            hint = (_STEAL if is_cpu_steal(best.entry) else _CLOCK).format(former=former)
        return _Cause(text, hint, (best.entry,), node)
    if delay:
        return _Cause(
            f"{former} did not run in time: it woke {delay}", _CLOCK.format(former=former)
        )
    votes = "; ".join(map(_reply_text, _voter_replies(context))) or _lease_report(context)
    votes = f" ({votes})" if votes else ""
    rest = legacy_reasons.without_delay(reason.detail)
    text = why.text.format(former=former, rest=f": {rest}", votes=votes)
    return _Cause(text, hint, (end,) if end else ())


def _relevant_delay(context: _MoveContext, reason: Reason) -> str:
    """Return how late the coordinator was scheduled, if that explains its lost lease; else "".

    A busy machine often stalls briefly. If the voters were silent for several times as long, the
    coordinator had time to ask them again, so the cause lies with them or with the network.
    """
    late_ms, stolen_ms = scheduling_delay_ms(context.entries, reason)
    ages = [one.age_ms for one in _voter_replies(context) if one.age_ms]
    if reason.code not in REPORT_DELAYS or 4 * late_ms < min(ages, default=1):
        return ""
    stolen = f", {stolen_ms} ms taken by its hypervisor" if stolen_ms else ""
    return f"{late_ms} ms late{stolen}"


def _lease_report(context: _MoveContext) -> str:
    return next((e.text("why") for e in context.entries if e.event == "lease_lost"), "")


def _voter_replies(context: _MoveContext) -> list[VoterReply]:
    return next((voter_replies(e) for e in context.entries if e.event == "lease_lost"), [])


def _reply_text(reply: VoterReply) -> str:
    if reply.refusal:
        return f"{reply.name} refused its vote: {reply.refusal}"
    if reply.is_stopped:
        return f"the daemon of {reply.name} was stopped"
    age = "" if reply.age_ms is None else f" for {reply.age_ms} ms"
    return f"no reply from {reply.name}{age}"


def _stopped_voters(context: _MoveContext) -> _Cause | None:
    """Explain a lost quorum by the daemons that were stopped on other nodes, if that is the cause.

    Return None otherwise. A daemon that was stopped long before the remaining voters became
    unreachable is not the cause.
    """
    replies = _voter_replies(context)
    ages = [reply.age_ms for reply in replies if reply.age_ms is not None]
    newest_ms = min(ages, default=0) + NOTICEABLE_MS
    if not any(r.is_stopped and r.age_ms is not None and r.age_ms <= newest_ms for r in replies):
        return None
    names = " and ".join(reply.name for reply in replies if reply.is_stopped)
    others = "; ".join(_reply_text(reply) for reply in replies if not reply.is_stopped)
    text = f"{context.move.former} lost its quorum, because the daemon was stopped on {names}"
    used = tuple(event.entry for event in _near(context) if event.entry.event == "stop_requested")
    hint = f"who stopped it: `journalctl -u quorumdog` on {names}"
    return _Cause(f"{text} ({others})" if others else text, hint, used, had_service=True)


def _is_failed_switchover(context: _MoveContext, previous: Move) -> bool:
    """Return whether `previous` was a switchover whose target failed while it was taking over."""
    planned = (ReasonCode.SWITCHOVER, ReasonCode.SCHEDULED_SWITCHOVER)
    before = context._replace(move=previous, since_ms=0)
    return (
        previous.winner == context.move.former
        and _end_code(context) is ReasonCode.HOOK_FAILED
        and (previous.reason.code in planned or bool(_command_with(before, previous.reason.text)))
    )


def _end_code(context: _MoveContext) -> ReasonCode:
    """Return why the former coordinator stepped down, by its own history if possible."""
    own = (reason_of(entry) for entry in context.entries if entry.event == "resigns")
    return next(own, context.move.reason).code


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
    """Describe a failed check by how its process exited; "" if the kernel did not report that."""
    if event.entry.event != "check_down":
        return ""
    pid = exited_pid(event.entry)
    exits = (e for e in event.history.entries if e.event == "process_ended") if pid else ()
    for entry in exits:
        if entry.text("pid") == pid and abs(entry.at_ms - event.entry.at_ms) < EXIT_MS:
            how = f"process {pid} {ending(entry, 'how')}"
            return f"the check {event.entry.text('check')} went down: {how}"
    return ""


def _restarted(context: _MoveContext, index: int) -> _Cause:
    """Explain a failover where the former coordinator's history shows a start but no shutdown."""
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
    """Return the last entry that was logged before the daemon start at `entries[index]`, or None.

    A start logs several entries, of which `history_opened` is the first. They are all skipped.
    """
    opened = [number for number in range(index) if entries[number].event == OPENED]
    end = opened[-1] if opened else index
    return entries[end - 1] if end else None


def _is_other_boot(last: HistoryEntry, first: HistoryEntry) -> bool:
    """Return whether the machine rebooted between two history entries.

    A reboot resets CLOCK_BOOTTIME, but the later entry may still have the higher value if the
    earlier uptime was short. The wall-clock times of the two boots are therefore compared too.
    """
    booted_ms = [entry.at_ms - entry.boot_ms for entry in (last, first)]
    return first.boot_ms < last.boot_ms or abs(booted_ms[1] - booted_ms[0]) > CLOCK_STEP_MAX_MS


def _command_with(context: _MoveContext, reason: str) -> NodeEvent | None:
    """Find the log entry of the `switchover` command that was given `reason`, on any node."""
    for event in reversed(_near(context)):
        entry = event.entry
        if not reason or event.at_ms > context.move.began_ms + SKEW_MS:
            continue
        is_command = entry.event == "command_received" and entry.text("command") == "switchover"
        if is_command and entry.text("reason")[: len(reason)] == reason:
            return event
    return None


# --- events near the move


def _is_near(context: _MoveContext, entry: HistoryEntry) -> bool:
    at_ms = context.former.at_ms(entry)
    return context.move.began_ms - BEFORE_MS <= at_ms <= context.move.at_ms + AFTER_MS


def _near(context: _MoveContext) -> list[NodeEvent]:
    """Return all nodes' log entries around the change of coordinator, in chronological order."""
    move = context.move
    since_ms = max(context.since_ms, move.began_ms - BEFORE_MS)
    until_ms = math.inf if move.delay_ms is None else move.at_ms + AFTER_MS
    result = [
        NodeEvent(history, entry, move.term)
        for history in context.histories
        for entry in history.entries
        if since_ms <= history.at_ms(entry) <= until_ms
    ]
    return sorted(result, key=lambda event: event.at_ms)


# --- the consequences


def _then(context: _MoveContext) -> tuple[str, ...]:
    move = context.move
    texts = []
    if _teardown(context) is not None and not _overlap(context):
        texts.append(f"{move.former} gave up the VIPs")
    attempts: Counter[str] = Counter()
    for term, name in move.tried[-LINES_MAX:]:
        suffix = _step_down_suffix(_failure(context, term, name), name)
        attempts[f"{name} was elected, but did not take the VIPs{suffix}"] += 1
    texts += [text if count == 1 else f"{text} ({count} times)" for text, count in attempts.items()]
    if len(move.tried) > LINES_MAX:
        texts.append(f"{len(move.tried) - LINES_MAX} earlier elections had failed too")
    if not move.winner:
        return (*texts, "no node has taken over")
    won = next((e for e in _winner_entries(context) if e.event == "elected"), None)
    if won and not won.text("votes") and (why := _deciding_vote_source(context, won)):
        texts.append(f"{move.winner} got the deciding vote, because {why}")
    others = won.text("votes").replace(",", ", ") if won else ""
    votes = f" with the votes of {others} and itself" if others else ""
    texts.append(f"{move.winner} was elected{votes}")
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
    if move.arrived_ms:
        delay = _seconds(move.arrived_ms - move.at_ms)
        texts.append(f"the external addresses arrived {delay} after the election")
    elif move.awaited:
        claims = [e for e in _winner_entries(context) if e.event == "external_claimed"]
        answer = f'answered "{claims[-1].text("answer")}"' if claims else "did not answer"
        texts.append(f"the provider {answer}")
    return (*texts, *_services(context))


def _deciding_vote_source(context: _MoveContext, won: HistoryEntry) -> str:
    """Return why the winner could be elected without its peer in a two-node cluster, or ""."""
    changes = [e for e in context.winner.entries if e.event == "deciding_vote" and e.no < won.no]
    return changes[-1].text("why") if changes and changes[-1].text("held").lower() == "true" else ""


def _is_pair(context: _MoveContext) -> bool:
    """Return whether a two-node mode was in effect, in which a takeover has no fixed time limit."""
    history = context.winner if context.winner.entries else context.histories[0]
    earlier = (e for e in reversed(history.entries) if history.at_ms(e) <= context.move.at_ms)
    last = next((e for e in earlier if e.event in ("two_node_mode", "deciding_vote")), None)
    return last is not None and last.text("mode") != "off"


def _failure(context: _MoveContext, term: int, name: str) -> Reason:
    """Return why the node `name`, elected in `term`, stepped down without taking the VIPs."""
    for history in context.histories:
        for entry in tenure(history, term + 1) if history.name == name else ():
            if entry.event == "resigns" and entry.integer("term") >= term:
                return reason_of(entry)
    entries = (entry for history in context.histories for entry in history.entries)
    seen = (e for e in entries if e.event == LOST and e.integer("epoch") == term)
    return next(map(reason_of, seen), NO_REASON)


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
    if promoted := next(filter(is_promotion, orders), None):
        at_ms, lost = context.winner.at_ms(promoted), promoted.integer("lost")
        why = f", because {promoted.text('why')}" if promoted.text("why") else ""
        yield at_ms, f"PostgreSQL on {move.winner} was promoted{why}"
        loss = f"{'at least ' if lost else ''}{lost} bytes were lost"
        if promoted.text("synchronous"):
            loss += ", counting only commits that waited for the last known synchronous standbys"
        yield at_ms, loss if promoted.text("lost") else "the loss is unknown"


def _pending_fence(context: _MoveContext, since_ms: int) -> str:
    """Return the node whose fencing the new coordinator is still waiting for, or "".

    Only attempts to fence that were logged after `since_ms` count.
    """
    entries = _winner_entries(context)
    if context.move.delay_ms is not None or entries[-1:] != context.winner.entries[-1:]:
        return ""  # it has taken the VIPs, or has resigned
    attempts = (e for e in reversed(entries) if e.event in ("fencing", "fence_failed"))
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
    rest = legacy_reasons.without_delay(reason.detail)
    if reason.code in SERVICE_CODES:
        return f": the service {rest}"
    if reason.code is ReasonCode.POSTGRESQL:  # usually a working standby that has less WAL
        return f" (PostgreSQL: {rest})"
    why = REASONS.get(reason.code)
    text = why.text.format(former=former, rest=f": {rest}", votes="") if why else reason.text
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
    ends = (
        n
        for n, e in enumerate(after)
        # Far from the move only the index of moves is read, which lacks `elected`.
        if e.event in ("elected", "resigns") or (e.event == WON and e.integer("term") > term)
    )
    return entries[start : start + 1 + next(ends, len(after))]


def _vips_up(context: _MoveContext) -> HistoryEntry | None:
    return next(filter(is_vips_up, _winner_entries(context)), None)


def _teardown(context: _MoveContext) -> HistoryEntry | None:
    """Return the entry for the former coordinator's removal of the VIPs, if it logged one."""
    kinds = ("going_off", "sentinel_acted")
    off = (e for e in context.entries if e.event in kinds and e.text("why") != AT_START)
    return next((entry for entry in off if _is_near(context, entry)), None)


def _overlap(context: _MoveContext) -> Overlap | None:
    up = _vips_up(context)
    found = up and find_overlap(context.former, context.entries, context.winner.at_ms(up))
    if found and _end_code(context) is not ReasonCode.SPLIT_BRAIN:
        return found if found.until_ms - found.since_ms > CLOCK_OFFSET_MAX_MS else None
    return found or None


def _away(context: _MoveContext, cause: _Cause) -> tuple[int | None, str]:
    """Return the duration of the outage in ms (None if unknown), and how exact that figure is.

    If the former coordinator became unreachable, the outage is measured from its last message. It
    may have served clients after that, so the figure is AT_MOST. Otherwise the outage is measured
    from when it gave up the VIPs. The service may have failed earlier, so the figure is AT_LEAST,
    or ABOUT if clients are known to have been served until then. If it was still heard after a
    VIP's interface had failed, the outage is measured from that failure.
    """
    move, up, off = context.move, _vips_up(context), _teardown(context)
    is_silent = move.reason.code is ReasonCode.SILENT or _end_code(context) in _CUT_OFF
    if move.delay_ms is None or not move.former or (_has_left(context) and not is_silent):
        return None, ""
    if move.awaited:
        return None, ""
    up_ms = _up_ms(context)
    off_ms = None if off is None else context.former.at_ms(off)
    heard_ms, down_ms = _last_heard_ms(context), _link_down_ms(context, off)
    if down_ms is not None and (heard_ms is None or heard_ms > down_ms + SKEW_MS):
        return max(0, up_ms - down_ms), AT_LEAST if up is None else ABOUT
    if is_silent and heard_ms is not None and (off_ms is None or heard_ms < off_ms):
        if up is not None and not (cause.had_service and off_ms is not None and off_ms <= up_ms):
            return max(0, up_ms - heard_ms), AT_MOST
        heard_ms = None
    if off_ms is not None and off_ms <= up_ms + SKEW_MS:
        is_planned = _end_code(context) in PLANNED
        is_exact = up is not None and move.began_ms == move.lost_ms
        is_exact = is_exact and (cause.had_service or is_planned)
        return max(0, up_ms - off_ms), ABOUT if is_exact else AT_LEAST
    if is_silent and up_ms - move.lost_ms < SILENT_MIN_MS:
        return None, ""  # most of the outage passed before the failure was noticed
    if move.lost_ms < move.at_ms and not _is_time_unknown(context):
        return up_ms - move.lost_ms, AT_LEAST
    if heard_ms is not None and up is not None:
        return max(0, up_ms - heard_ms), AT_LEAST
    return None, ""


_CUT_OFF: Final = (ReasonCode.LEASE_LOST, ReasonCode.NETWORK_LOST)


def _up_ms(context: _MoveContext) -> int:
    move, up = context.move, _vips_up(context)
    return max(move.arrived_ms, move.at_ms if up is None else context.winner.at_ms(up))


def _move_evidence(context: _MoveContext, away_ms: int, bound: str) -> MoveEvidence:
    move, up_ms = context.move, _up_ms(context)
    return MoveEvidence(
        move,
        _end_code(context),
        context.since_ms,
        tenure=[NodeEvent(context.former, entry, move.term) for entry in context.entries],
        near=_near(context),
        gone_ms=up_ms - away_ms,
        gone_bound=bound,
        up_ms=up_ms,
        takeover=[NodeEvent(context.winner, e, move.term) for e in _winner_entries(context)],
    )


def _link_down_ms(context: _MoveContext, off: HistoryEntry | None) -> int | None:
    """Return since when a VIP's interface had been down at `off`, if that caused the move."""
    if off is None:
        return None
    first = None
    for entry in context.entries:
        if entry.event == "vip_links_changed" and entry.no < off.no:
            first = (first or entry) if entry.integer("down") else None
    if first is None:
        return None
    code = _end_code(context)
    is_cause = code is ReasonCode.VIP_LINK_DOWN or (code in _CUT_OFF and _is_near(context, first))
    return context.former.at_ms(first) if is_cause else None


def _last_heard_ms(context: _MoveContext) -> int | None:
    """Return when the other nodes last heard from the former coordinator; None if not logged."""
    events = [
        event
        for event in _near(context)
        if event.entry.text("was") == context.move.former and event.entry.text("silent_ms")
    ]
    first_term = context.move.tried[0][0] if context.move.tried else context.move.term
    lost = [e for e in events if e.entry.event == LOST and e.entry.integer("epoch") < first_term]
    seen = lost or [event for event in events if event.entry.event == CHANGED]
    return max((event.at_ms - event.entry.integer("silent_ms") for event in seen), default=None)


def _ready_after_ms(context: _MoveContext) -> int | None:
    up = _vips_up(context)
    first: dict[tuple[str, str], int] = {}
    for entry in _winner_entries(context):
        if entry.event in ("service_started", "service_promoted", "hook_ended"):
            first.setdefault((entry.event, entry.text("service")), entry.at_ms)
    after_ms = 0 if up is None else max(first.values(), default=0) - up.at_ms
    return after_ms if after_ms >= NOTICEABLE_MS else None


def _allowed_ms(histories: Sequence[NodeHistory]) -> int:
    opened = [e for h in histories for e in h.entries if e.event == OPENED]
    return max((entry.integer("outage_ms") for entry in opened), default=0)


# --- other events and missing information


def _besides(context: _MoveContext, result: _Cause) -> tuple[str, ...]:
    """Describe the notable events around a failover other than its cause, without duplicates."""
    texts: dict[str, None] = {}
    for event in _near(context):
        text = _exit_status(event) or finding(event.entry)
        if _is_startup_stall(context, event):
            continue
        if event.entry.text("on") not in ("", event.history.name):
            continue  # every node logs maintenance; report it only where it was issued
        if text and event.entry not in result.used and not _is_same(event, result):
            texts.setdefault(f"on {event.history.name}, {text}")
    if len(texts) > LINES_MAX:
        more = f"{len(texts) - LINES_MAX} more events: see `quorumdog history`"
        return (*list(texts)[:LINES_MAX], more)
    return tuple(texts)


def _is_startup_stall(context: _MoveContext, event: NodeEvent) -> bool:
    entry = event.entry
    if not entry.event.endswith("_stalled"):
        return False
    if entry in context.entries and event.at_ms <= context.move.lost_ms:
        return False  # it was the coordinator, so the stall may have mattered
    return any(
        start.event == "node_started" and 0 <= entry.at_ms - start.at_ms <= STARTUP_MS
        for start in event.history.entries
    )


def obstacles(local: NodeHistory) -> tuple[str, ...]:
    """Describe what prevents a takeover, as the queried node sees it now."""
    if local.current is None:
        return ()
    state = local.current
    plain = {ReasonCode.NEVER_SEEN: f"not heard since quorumdog started on {local.name}"}
    texts = [
        f"{name} is unreachable: {plain.get(reason.code, reason.text)}"
        for name, reason in state.unreachable
    ]
    if state.votes < state.quorum:
        votes = f"{state.votes} of the {state.quorum} votes that it needs"
        texts.insert(0, f"{local.name} has no quorum: it reaches {votes}")
    if state.waiting:
        texts.append(f"{local.name} waits: {state.waiting}")
    implied = (ReasonCode.WITNESS, ReasonCode.NO_QUORUM) if texts else (ReasonCode.WITNESS,)
    texts += [
        f"{name} cannot take over: {reason.clause}"
        for name, reason in state.ineligible
        if reason.code not in implied
    ]
    texts += [f"{node} has the alarm {name}" for node, name in state.alarms]
    return tuple(texts)


def _is_certain(context: _MoveContext) -> bool:
    """Return False if a node that did not send its history may have been elected unnoticed."""
    state = context.histories[0].current
    if context.move.winner or not any(history.error for history in context.histories):
        return True
    if state is None:
        return False
    stopped = {name for name, reason in state.unreachable if reason.code is ReasonCode.STOPPED}
    silent = {history.name for history in context.histories if history.error}
    return state.votes >= state.quorum or silent <= stopped


def _since(context: _MoveContext) -> tuple[str, ...]:
    """Describe the new coordinator's latest failed handovers and step-downs since it took over."""
    move = context.move
    if move.delay_ms is None:
        return ()
    texts = []
    for entry in tenure(context.winner, move.term + 1):
        text = failed_handover(entry)
        if entry.event == "resigns":
            text = f"the coordinator stepped down{_step_down_suffix(reason_of(entry), move.winner)}"
        elif entry.event == "external_lost":
            text = f"the provider had routed {entry.text('address')} elsewhere"
        elif entry.event == "external_arrived" and context.winner.at_ms(entry) > move.arrived_ms:
            text = "the external addresses were back"
        if text and (after_ms := context.winner.at_ms(entry) - move.at_ms) > 0:
            texts.append(f"{_seconds(after_ms)} later, on {move.winner}, {text}")
    return tuple(texts[-LATER_MAX:])


def _is_same(event: NodeEvent, result: _Cause) -> bool:
    """Return whether `event` only repeats the cause `result`, and so need not be listed.

    For example, two processes of one node may each log the same stall.
    """
    entries = (event.entry, *result.used)
    kind, *kinds = (one.event.removeprefix("guardian_").removeprefix("node_") for one in entries)
    return kind in kinds and event.history.name == result.node


def _unknown(context: _MoveContext, result: _Cause) -> tuple[str, ...]:
    texts = []
    if not result.text:
        texts.append(
            f"why {context.move.former} is no longer the coordinator: no history records it"
        )
    if _is_time_unknown(context):
        texts.append("when it happened: the time shown is when a starting node first noticed it")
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
        if _has_omitted_moves(history, context.move):
            texts.append(f"some moves, too frequent for the history of {history.name}: see its log")
        if history.damaged:
            texts.append(f"{history.damaged} entries of {history.name}, which are damaged")
        if history.newer:
            texts.append(f"{history.newer} entries of {history.name} by a newer version")
        if abs(history.ahead_ms) > CLOCK_OFFSET_MAX_MS:
            direction = "ahead" if history.ahead_ms > 0 else "behind"
            text = f"exact times: the clock of {history.name} is {_seconds(abs(history.ahead_ms))}"
            texts.append(f"{text} {direction} now")
    return tuple(texts)


def _has_omitted_moves(history: NodeHistory, move: Move) -> bool:
    """Return whether the history's rate limit dropped changes of coordinator around `move`."""
    return any(
        entry.integer("held_back") and entry.integer("term") >= move.term
        for entry in history.entries
        if entry.event in (WON, CHANGED)
    )


def _is_time_unknown(context: _MoveContext) -> bool:
    """Return True if the time of the move is only when a starting daemon first noticed it."""
    move = context.move
    if not move.former or _winner_entries(context):
        return False
    entries = [event.entry for event in _near(context) if event.at_ms == move.at_ms]
    return any(
        entry.event == OPENED
        or entry.text("why") == AT_START
        or (entry.event == CHANGED and not entry.text("was"))
        for entry in entries
    )


def _has_left(context: _MoveContext) -> bool:
    """Return whether the former coordinator is no longer a member, and so was not queried."""
    return bool(context.move.former) and all(
        one.name != context.move.former for one in context.histories
    )


def _reaches_back(context: _MoveContext) -> bool:
    """Return whether the former coordinator's stored history begins before the failover."""
    entries = context.former.entries
    return bool(entries) and context.former.at_ms(entries[0]) <= context.move.lost_ms


def _seconds(ms: int) -> str:
    if ms >= 7_200_000:
        return f"{ms / 3_600_000:.1f} h"
    return f"{ms / 1000:.2f} s" if ms < 10_000 else f"{ms / 1000:.0f} s"

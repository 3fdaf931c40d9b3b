"""Parses and validates control socket requests. No I/O.

Every input yields a request dataclass or a BadRequestError. Unknown fields are ignored and known
ones are validated. Unprintable characters in a reason are replaced rather than rejected, so that a
health verdict is never lost because of its text.

`COMMANDS`, at the end, declares each command once. That entry determines the permission that the
command needs, which misspelt fields are rejected, and whether a dry run is possible.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Final, cast

from ipc.framing import Frame, parse_body
from ipc.messages import (
    Answer,
    BadRequestError,
    ChangeMembers,
    CheckEverywhere,
    CheckReset,
    CheckSet,
    Drill,
    Form,
    History,
    Inform,
    KeyCommand,
    LeaveOut,
    ManagerDetails,
    Native,
    NodeHealth,
    NodeList,
    PeerHealth,
    Ping,
    PlanWork,
    Preparation,
    Register,
    RejoinServer,
    Reload,
    Report,
    Request,
    RestartServers,
    ServiceOrder,
    Status,
    StatusChange,
    Switchover,
    TakeOver,
    Variable,
    Verb,
    Verdict,
)
from ipc.spelling import DRY_RUN, refuse_dry_run, refuse_misspelt
from ipc.words import (
    ALIVE_STATUS,
    DEAD_STATUS,
    NAME_MAX,
    NATIVE,
    NODE_LIST,
    REGISTER,
    STARTED_STATUS,
    STATUS_CHANGE,
    TEXT_MAX,
    VARIABLE,
    Indexed,
    find,
)

SERVED: Final = frozenset((REGISTER, STATUS_CHANGE, NODE_LIST, VARIABLE, NATIVE))
INTERNAL: Final = frozenset("dfrci")
"""Request types that pgpool uses between its own processes; they are rejected here."""
OWN_FIELDS: Final = (
    "verdict", "reason", "epoch", "veto", "handicap", "elsewhere", "note", "consent",
    "preparation",
)  # fmt: skip
SERVICE_ACTIONS: Final = ("restart", "reset", "stop", "start", "promote", "rejoin", "fenced")
INT_MAX: Final = 2**31 - 1
EPOCH_MAX: Final = 2**63 - 1
ROWS_MAX: Final = 64
PATH_MAX: Final = 4096
NOTE_MAX: Final = 16_384
"""Maximum length of the state that the PostgreSQL or service manager sends to other nodes.

The daemon forwards that state to its peers, so it must fit into one message.
"""
VALID_DEFAULT_MS: Final = 15_000
VALID_MAX_MS: Final = 3_600_000
WORK_MIN_MS: Final = 1_000
WORK_MAX_MS: Final = 31 * 24 * 3_600_000
HOLD_MAX_MS: Final = 3_600_000
DEFAULT_NAME: Final = "client"


class Access(Enum):
    """The permission that a request needs. Every request above READ changes state."""

    READ = "read"
    REPORT = "report"
    ADMIN = "admin"


@dataclass(frozen=True, slots=True)
class CommandSpec:
    """The declaration of one command: who may send it, its fields, and how it is parsed."""

    access: Access
    result: type[Verb]
    fields: tuple[str, ...]
    """The names of the request fields that `parse` receives.

    If `dry_run` is not among them, a request for a dry run is refused instead of being executed.
    """
    parse: Callable[[Mapping[str, object]], Verb]


def required_access(request: Request) -> Access:
    if isinstance(request, Native):
        return _ACCESS[type(request.verb)]
    return Access.READ if isinstance(request, NodeList | Variable | Register) else Access.REPORT


def body_of(frame: Frame) -> dict[str, object]:
    """Return a request's JSON body. Only a subscription may omit it. Raises FramingError."""
    if frame.kind == REGISTER and frame.data in (b"", b"\0"):
        return {}
    return parse_body(frame.data)


def parse_request(kind: str, body: dict[str, object]) -> Request:
    """Validate a request and return it as a dataclass. Raises BadRequestError."""
    match kind:
        case "3":
            return NodeList(_int(body, "NodeID", -INT_MAX - 1, INT_MAX))
        case "2":
            return _status_change(body)
        case "v":
            name = find(body, "VarName")
            if not isinstance(name, str) or not name:
                raise BadRequestError("requested variable name is null")
            return Variable(_clean(name))
        case "0":
            name = _text(body, "Name", NAME_MAX) or DEFAULT_NAME
            return Register(name, *(_flag(body, key) for key in ("Native", "Lease", "NoNodes")))
        case "q":
            return Native(parse_verb(body))
        case _ if kind in INTERNAL:
            what = f"request type '{kind}' is for pgpool's own processes and is not served here"
            raise BadRequestError(what)
        case _:
            raise BadRequestError("unknown IPC command type")


def parse_verb(body: Mapping[str, object]) -> Verb:
    """Validate a quorumdog command and return it as a dataclass. Raises BadRequestError."""
    verb = find(body, "verb")
    if not isinstance(verb, str) or verb not in COMMANDS:
        problem = "no verb given" if verb is None else "unknown verb"
        raise BadRequestError(f"{problem}; known verbs: {VERBS}")
    command = COMMANDS[verb]
    if command.access is not Access.READ:
        refuse_misspelt(body, command.fields)
        if DRY_RUN not in command.fields:
            refuse_dry_run(verb, body)
    given = Indexed(body)
    parsed = command.parse({field: find(given, field) for field in command.fields})
    assert type(parsed) is command.result, "the permission is looked up by this type"
    return parsed


def _history(body: Mapping[str, object]) -> History:
    before = _int(body, "before", 0, EPOCH_MAX, default=0)
    until_ms = _int(body, "until_ms", 0, EPOCH_MAX, default=0)
    return History(_text(body, "node"), before, until_ms, _flag(body, "moves"))


def _reload(body: Mapping[str, object]) -> Reload:
    return Reload(_flag(body, DRY_RUN), _text(body, "node"), _text(body, "file", PATH_MAX))


def _switchover(body: Mapping[str, object]) -> Switchover:
    reason = _text(body, "reason") or "operator"
    flags = _flag(body, DRY_RUN), _flag(body, "force"), _flag(body, "for_removal")
    return Switchover(_text(body, "to"), reason, *flags)


def _drill(body: Mapping[str, object]) -> Drill:
    ports = find(body, "ignore_ports") or []
    if not isinstance(ports, list) or len(ports) > ROWS_MAX:
        raise BadRequestError(f"ignore_ports must hold up to {ROWS_MAX} ports, as [3000]")
    cancel = _flag(body, "cancel")
    return Drill(
        nodes=() if find(body, "nodes") in (None, []) else _names(body, "nodes"),
        hold_ms=_int(body, "hold_ms", 0, HOLD_MAX_MS, default=0),
        ignore_ports=tuple(_int({"port": port}, "port", 1, 65535) for port in ports),
        dry_run=_flag(body, DRY_RUN),
        id=_int(body, "id", 1, EPOCH_MAX, default=None if cancel else 0),
        cancel=cancel,
        has_test=_flag(body, "has_test"),
        test=_int(body, "test", 0, EPOCH_MAX, default=0),
        test_error=_text(body, "test_error") or "",
    )


def _restart_servers(body: Mapping[str, object]) -> RestartServers:
    action = _text(body, "action") or ""
    if action not in ("", "survey", "test", "restart"):
        raise BadRequestError("action must be one of: survey, test, restart")
    return RestartServers(
        _int(body, "id", 1, EPOCH_MAX),
        _int(body, "round", 0, EPOCH_MAX, default=0),
        action,
        _name(body, "node") if action == "restart" or find(body, "node") else "",
        _int(body, "pid", 0, INT_MAX, default=0),
    )


def _plan_switchover(body: Mapping[str, object]) -> PlanWork:
    reason, by = _text(body, "reason") or "", _text(body, "by") or ""
    if _flag(body, "cancel"):
        return PlanWork("switchover", None, 0, by=by)
    in_ms = _int(body, "in_ms", WORK_MIN_MS, WORK_MAX_MS)
    return PlanWork("switchover", _text(body, "to"), in_ms, reason, by)


def _drain(body: Mapping[str, object]) -> PlanWork:
    node = _name(body, "node")
    if _flag(body, "off"):
        return PlanWork("drain", node, 0, by=_text(body, "by") or "")
    return PlanWork("drain", node, *_maintenance_fields(body))


def _answer(body: Mapping[str, object]) -> Answer:
    return Answer(_int(body, "rid", 0, EPOCH_MAX), _flag(body, "ok"), dict(_object(body, "body")))


def _status_change(body: Mapping[str, object]) -> StatusChange:
    refuse_dry_run("a node status change", body)
    node_id = _int(body, "NodeID", -INT_MAX - 1, INT_MAX)
    status = _int(body, "NodeStatus", -INT_MAX - 1, INT_MAX)
    if status not in (DEAD_STATUS, ALIVE_STATUS, STARTED_STATUS):
        raise BadRequestError("NodeStatus must be 1 (dead), 2 (alive) or 3 (lifecheck started)")
    return StatusChange(node_id, status, _reason(body, "Message"))


def _maintenance_fields(body: Mapping[str, object]) -> tuple[int | None, str, str]:
    """Return (duration in ms, reason, user) of a drain or pause request; None means forever."""
    is_open, reason, by = _flag(body, "forever"), _text(body, "reason"), _text(body, "by")
    if is_open == (find(body, "for_ms") is not None):
        raise BadRequestError("a duration is required: set either for_ms or forever")
    for_ms = None if is_open else _int(body, "for_ms", WORK_MIN_MS, WORK_MAX_MS)
    return for_ms, reason or "", by or ""


def _service(body: Mapping[str, object]) -> ServiceOrder:
    action = _name(body, "action")
    if action not in SERVICE_ACTIONS:
        raise BadRequestError(f"action must be one of: {', '.join(SERVICE_ACTIONS)}")
    name = _text(body, "name") if action == "reset" else _name(body, "name")
    return ServiceOrder(action, name or "", _text(body, "by") or "", _text(body, "reason") or "")


def _inform(body: Mapping[str, object]) -> Inform:
    verdict = find(body, "verdict")
    if verdict not in ("dead", "alive"):
        raise BadRequestError('verdict must be "dead" or "alive"')
    return Inform(_name(body, "node"), verdict, _reason(body, "message"))


def _report(body: Mapping[str, object]) -> Report:
    own = _object(body, "own")
    refuse_misspelt(own, OWN_FIELDS)
    own = Indexed(own)
    peers = _object(body, "peers")
    if len(peers) > ROWS_MAX:
        raise BadRequestError(f"peers must hold at most {ROWS_MAX} nodes")
    valid_ms = find(body, "valid_ms")
    return Report(
        NodeHealth(
            verdict=_verdict(own),
            reason=_reason(own, "reason"),
            epoch=_int(own, "epoch", 0, EPOCH_MAX, default=0),
            veto=_reason(own, "veto"),
            handicap=_int(own, "handicap", 0, INT_MAX, default=0),
            elsewhere=None if find(own, "elsewhere") is None else _reason(own, "elsewhere"),
            note=_text(own, "note", NOTE_MAX) or "",
            consent=_int(own, "consent", 0, EPOCH_MAX, default=0),
            preparation=_preparation(own),
            manager=_manager(_object(own, "manager")),
        ),
        {name: _peer_health(name, value) for name, value in peers.items()},
        VALID_DEFAULT_MS if valid_ms is None else _int(body, "valid_ms", 1, VALID_MAX_MS),
    )


def _manager(body: Mapping[str, object]) -> ManagerDetails:
    details = Indexed(body)
    occurrence = find(details, "occurrence")  # only for display, so it never invalidates a report
    return ManagerDetails(
        code=_text(details, "code") or "",
        form=_text(details, "form") or "",
        occurrence=occurrence if isinstance(occurrence, str) else "",
        failure_cause=_reason(details, "failure_cause"),
        failure_remedy=_reason(details, "failure_remedy"),
        completed=_int(details, "completed", 0, EPOCH_MAX, default=0),
        record=None if find(details, "record") is None else _text(details, "record") or "",
        sync_ms=_int(details, "sync_ms", 0, VALID_MAX_MS, default=0),
        measured_ms=_int(details, "measured_ms", 0, EPOCH_MAX, default=0),
        promised_until_ms=_int(details, "promised_until_ms", 0, EPOCH_MAX, default=0),
        killable=_flag(details, "killable"),
        postmaster=_int(details, "postmaster", 0, INT_MAX, default=0),
        numbers=tuple(
            (key, x) for key, x in body.items() if type(x) is int and 0 <= x <= EPOCH_MAX
        ),
    )


def _preparation(own: Mapping[str, object]) -> Preparation:
    fields = Indexed(_object(own, "preparation"))
    return Preparation(
        needed=_flag(fields, "needed"),
        heir=_flag(fields, "heir"),
        done=_int(fields, "done", 0, EPOCH_MAX, default=0),
        successor=_text(fields, "successor") or "",
        failure=_reason(fields, "failure"),
    )


def _peer_health(name: str, value: object) -> PeerHealth:
    if not isinstance(value, dict):
        raise BadRequestError('peers must be {"name": {"verdict": ..., "reason": ...}}')
    _check_printable("the name of a peer", name, TEXT_MAX)
    refuse_misspelt(value, ("verdict", "reason"))
    return PeerHealth(_verdict(value), _reason(value, "reason"))


def _verdict(body: Mapping[str, object]) -> Verdict:
    verdict = find(body, "verdict")
    if verdict not in ("alive", "dead", "unknown"):
        raise BadRequestError('verdict must be "alive", "dead" or "unknown"')
    return verdict


def _change_members(body: Mapping[str, object]) -> ChangeMembers:
    change = ChangeMembers(
        add=_addresses(body, "add"),
        remove=() if find(body, "remove") in (None, []) else _names(body, "remove"),
        replace=_addresses(body, "replace"),
        witness=_flag(body, "witness"),
        tie_breaker=_text(body, "tie_breaker"),
        dry_run=_flag(body, "dry_run"),
        by=_text(body, "by") or "",
        no_tie_breaker=_flag(body, "no_tie_breaker"),
    )
    if change.tie_breaker and change.no_tie_breaker:
        raise BadRequestError("tie_breaker and no_tie_breaker cannot be combined")
    changes_votes = change.tie_breaker or change.no_tie_breaker
    if not (change.add or change.remove or change.replace or changes_votes):
        raise BadRequestError("change_members needs add, remove, replace or tie_breaker")
    return change


def _addresses(body: Mapping[str, object], field: str) -> dict[str, str]:
    addresses = _object(body, field)
    if len(addresses) > ROWS_MAX:
        raise BadRequestError(f'{field} must hold up to {ROWS_MAX} nodes, as {{"d": "10.0.0.14"}}')
    return {
        _name({field: name}, field): _name({field: at}, field) for name, at in addresses.items()
    }


def _settings(body: Mapping[str, object]) -> dict[str, str]:
    settings = _object(body, "settings")
    if not 0 < len(settings) <= ROWS_MAX:
        raise BadRequestError(f'settings must hold 1 to {ROWS_MAX} entries, as {{"every": "1s"}}')
    for key, value in settings.items():
        if not isinstance(value, str):
            raise BadRequestError(f"the setting {_clean(key)} must be a text")
        _check_printable("a setting", key, NAME_MAX)
        _check_printable(f"the setting {key}", value, TEXT_MAX)
    return cast("dict[str, str]", dict(settings))


def _object(body: Mapping[str, object], field: str) -> dict[str, object]:
    value = find(body, field)
    if value is None:
        return {}
    if not isinstance(value, dict):
        raise BadRequestError(f"{field} must be an object")
    return value


def _int(
    body: Mapping[str, object], field: str, least: int, most: int, default: int | None = None
) -> int:
    value = find(body, field)
    if value is None and default is not None:
        return default
    if type(value) is not int or not least <= value <= most:
        raise BadRequestError(f"{field} must be an integer from {least} to {most}")
    return value


def _flag(body: Mapping[str, object], field: str) -> bool:
    value = find(body, field)
    if value is None or (type(value) in (bool, int) and value in (0, 1)):
        return bool(value)
    raise BadRequestError(f"{field} must be true or false")


def _names(body: Mapping[str, object], field: str) -> tuple[str, ...]:
    value = find(body, field)
    if not isinstance(value, list) or not 0 < len(value) <= ROWS_MAX:
        raise BadRequestError(f'{field} must hold 1 to {ROWS_MAX} names, as ["beta"]')
    return tuple(_name({field: name}, field) for name in value)


def _name(body: Mapping[str, object], field: str, most: int = TEXT_MAX) -> str:
    value = find(body, field)
    if not isinstance(value, str):
        raise BadRequestError(f"{field} must be a printable text of 1 to {most} characters")
    _check_printable(field, value, most)
    return value


def _check_printable(what: str, text: str, most: int) -> None:
    if not 0 < len(text) <= most or not text.isprintable():
        raise BadRequestError(f"{what} must be a printable text of 1 to {most} characters")


def _text(body: Mapping[str, object], field: str, most: int = TEXT_MAX) -> str | None:
    value = find(body, field)
    return None if value is None or value == "" else _name(body, field, most)


def _reason(body: Mapping[str, object], field: str) -> str:
    value = find(body, field)
    if value is None:
        return ""
    if not isinstance(value, str):
        raise BadRequestError(f"{field} must be a text")
    return _clean(value)


def _clean(text: str) -> str:
    """Truncate `text` to 200 characters, and replace any that could forge a log line."""
    cut = text[:TEXT_MAX]
    return "".join(c if c.isprintable() else " " for c in cut).strip()


COMMANDS: Final[Mapping[str, CommandSpec]] = {
    "status": CommandSpec(Access.READ, Status, (), lambda _: Status()),
    "ping": CommandSpec(Access.READ, Ping, (), lambda _: Ping()),
    "history": CommandSpec(Access.READ, History, ("node", "before", "until_ms", "moves"), _history),
    "form": CommandSpec(Access.ADMIN, Form, (), lambda _: Form()),
    "leave_out": CommandSpec(
        Access.ADMIN, LeaveOut, ("nodes",), lambda body: LeaveOut(_names(body, "nodes"))
    ),
    "switchover": CommandSpec(
        Access.ADMIN, Switchover, ("to", "reason", DRY_RUN, "force", "for_removal"), _switchover
    ),
    "drill": CommandSpec(
        Access.ADMIN,
        Drill,
        (
            "nodes",
            "hold_ms",
            "ignore_ports",
            DRY_RUN,
            "id",
            "cancel",
            "has_test",
            "test",
            "test_error",
        ),
        _drill,
    ),
    "restart_servers": CommandSpec(
        Access.ADMIN, RestartServers, ("id", "round", "action", "node", "pid"), _restart_servers
    ),
    "plan_switchover": CommandSpec(
        Access.ADMIN, PlanWork, ("to", "in_ms", "cancel", "reason", "by"), _plan_switchover
    ),
    "drain": CommandSpec(
        Access.ADMIN, PlanWork, ("node", "for_ms", "forever", "off", "reason", "by"), _drain
    ),
    "pause": CommandSpec(
        Access.ADMIN,
        PlanWork,
        ("for_ms", "forever", "reason", "by"),
        lambda body: PlanWork("pause", None, *_maintenance_fields(body)),
    ),
    "resume": CommandSpec(
        Access.ADMIN,
        PlanWork,
        ("by",),
        lambda body: PlanWork("pause", None, 0, by=_text(body, "by") or ""),
    ),
    "reload": CommandSpec(Access.ADMIN, Reload, (DRY_RUN, "node", "file"), _reload),
    "change_members": CommandSpec(
        Access.ADMIN,
        ChangeMembers,
        ("add", "remove", "replace", "witness", "tie_breaker", "no_tie_breaker", DRY_RUN, "by"),
        _change_members,
    ),
    "service": CommandSpec(
        Access.ADMIN, ServiceOrder, ("action", "name", "by", "reason"), _service
    ),
    "inform": CommandSpec(Access.REPORT, Inform, ("node", "verdict", "message"), _inform),
    # `mute` is accepted and ignored.
    "report": CommandSpec(Access.REPORT, Report, ("own", "peers", "valid_ms", "mute"), _report),
    "answer": CommandSpec(Access.REPORT, Answer, ("rid", "ok", "body"), _answer),
    "check_set": CommandSpec(
        Access.ADMIN,
        CheckSet,
        ("name", "settings"),
        lambda body: CheckSet(_name(body, "name"), _settings(body)),
    ),
    "check_reset": CommandSpec(
        Access.ADMIN, CheckReset, ("name",), lambda body: CheckReset(_name(body, "name"))
    ),
    "check_set_all": CommandSpec(
        Access.ADMIN,
        CheckEverywhere,
        ("name", "settings"),
        lambda body: CheckEverywhere(_name(body, "name"), _settings(body)),
    ),
    "check_reset_all": CommandSpec(
        Access.ADMIN,
        CheckEverywhere,
        ("name",),
        lambda body: CheckEverywhere(_name(body, "name"), {}),
    ),
    "rejoin": CommandSpec(
        Access.ADMIN,
        RejoinServer,
        ("accept_loss",),
        lambda body: RejoinServer(_flag(body, "accept_loss")),
    ),
    "takeover": CommandSpec(
        Access.ADMIN, TakeOver, ("accept_loss",), lambda body: TakeOver(_flag(body, "accept_loss"))
    ),
    "key_rotate": CommandSpec(Access.ADMIN, KeyCommand, (), lambda _: KeyCommand("rotate")),
    "key_retire": CommandSpec(
        Access.ADMIN,
        KeyCommand,
        ("force",),
        lambda body: KeyCommand("retire", force=_flag(body, "force")),
    ),
    "key_saved": CommandSpec(
        Access.ADMIN,
        KeyCommand,
        ("fingerprint",),
        lambda body: KeyCommand("saved", fingerprint=_name(body, "fingerprint")),
    ),
}
VERBS: Final = ", ".join(COMMANDS)
FIELDS: Final[Mapping[str, tuple[str, ...]]] = {
    verb: command.fields for verb, command in COMMANDS.items() if command.access is not Access.READ
}
"""The fields of each command that changes state."""
_ACCESS: Final = {command.result: command.access for command in COMMANDS.values()}

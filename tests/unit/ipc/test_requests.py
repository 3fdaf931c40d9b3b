"""Requests: known fields are checked, unknown ones ignored, and reasons cleaned."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ipc.framing import Frame, FramingError, parse_body
from ipc.messages import (
    Answer,
    BadRequestError,
    CheckReset,
    CheckSet,
    Form,
    Inform,
    KeyCommand,
    Native,
    NodeHealth,
    NodeList,
    PeerHealth,
    Ping,
    PlanWork,
    Register,
    Report,
    Request,
    Status,
    StatusChange,
    Switchover,
    TakeOver,
    Variable,
    Verb,
)
from ipc.requests import body_of, parse_request, parse_verb

REPORT = {
    "verb": "report",
    "own": {"verdict": "dead", "reason": "db is down", "epoch": 7, "veto": "", "handicap": 30},
    "peers": {"beta": {"verdict": "alive"}, "gamma": {"verdict": "unknown", "reason": "new"}},
    "valid_ms": 9000,
}


@pytest.mark.parametrize(
    ("body", "verb"),
    [
        ({"verb": "status"}, Status()),
        ({"VERB": "ping", "unknown": [1]}, Ping()),
        ({"verb": "form"}, Form()),
        ({"verb": "switchover"}, Switchover(None, "operator", dry_run=False)),
        (
            {"verb": "switchover", "to": "beta", "reason": "kernel update", "dry_run": True},
            Switchover("beta", "kernel update", dry_run=True),
        ),
        (
            {"verb": "switchover", "to": "", "dry_run": 0},
            Switchover(None, "operator", dry_run=False),
        ),
        (
            {"verb": "drain", "node": "beta", "for_ms": 9000, "reason": "disk", "by": "eve"},
            PlanWork("drain", "beta", 9000, "disk", "eve"),
        ),
        ({"verb": "drain", "node": "beta", "forever": True}, PlanWork("drain", "beta", None)),
        ({"verb": "drain", "node": "beta", "off": True}, PlanWork("drain", "beta", 0)),
        ({"verb": "pause", "for_ms": 9000}, PlanWork("pause", None, 9000)),
        ({"verb": "resume", "by": "eve"}, PlanWork("pause", None, 0, by="eve")),
        (
            {"verb": "plan_switchover", "to": "beta", "in_ms": 9000},
            PlanWork("switchover", "beta", 9000),
        ),
        ({"verb": "plan_switchover", "cancel": True}, PlanWork("switchover", None, 0)),
        ({"verb": "inform", "node": "beta", "verdict": "dead"}, Inform("beta", "dead", "")),
        (
            {"verb": "inform", "node": "beta", "verdict": "alive", "message": "back\nagain"},
            Inform("beta", "alive", "back again"),
        ),
        (
            REPORT,
            Report(
                NodeHealth("dead", "db is down", 7, "", 30),
                {"beta": PeerHealth("alive", ""), "gamma": PeerHealth("unknown", "new")},
                9000,
            ),
        ),
        (
            {"verb": "report", "own": {"verdict": "alive"}},
            Report(NodeHealth("alive", "", 0, "", 0), {}, 15_000),
        ),
        (
            {"verb": "answer", "rid": 3, "ok": 1, "body": {"a": 1}},
            Answer(3, ok=True, body={"a": 1}),
        ),
        ({"verb": "answer", "rid": 3}, Answer(3, ok=False, body={})),
        (
            {"verb": "check_set", "name": "db", "settings": {"every": "1s"}},
            CheckSet("db", {"every": "1s"}),
        ),
        ({"verb": "key_rotate"}, KeyCommand("rotate")),
        ({"verb": "key_retire", "force": True}, KeyCommand("retire", force=True)),
        ({"verb": "key_saved", "fingerprint": "1"}, KeyCommand("saved", fingerprint="1")),
        ({"verb": "check_reset", "name": "db"}, CheckReset("db")),
        ({"verb": "takeover", "accept_loss": True}, TakeOver(accept_loss=True)),
    ],
)
def test_a_command_is_parsed_with_its_fields(body: dict[str, object], verb: Verb) -> None:
    """The case of field names is ignored, as in pgpool; booleans may be 0 and 1."""
    assert parse_verb(body) == verb


@pytest.mark.parametrize(
    ("body", "what"),
    [
        ({}, "no verb given"),
        ({"verb": "reboot"}, "unknown verb"),
        ({"verb": ["status"]}, "unknown verb"),
        ({"verb": "drain", "for_ms": 9000}, "node must be"),
        ({"verb": "drain", "node": "b"}, "either for_ms or forever"),
        ({"verb": "pause", "for_ms": 9000, "forever": True}, "either for_ms or forever"),
        ({"verb": "pause", "for_ms": 0}, "for_ms must be"),
        ({"verb": "pause", "for_ms": 10 * 365 * 86_400_000}, "for_ms must be"),
        ({"verb": "pause", "for_ms": 9000, "reason": "a\nb"}, "reason must be"),
        ({"verb": "pause", "for_ms": 9000, "reason": "x" * 10_000}, "reason must be"),
        ({"verb": "plan_switchover"}, "in_ms must be"),
        ({"verb": "plan_switchover", "in_ms": -5}, "in_ms must be"),
        ({"verb": "switchover", "to": 3}, "to must be"),
        ({"verb": "switchover", "reason": "a\nevent=forged"}, "reason must be"),
        ({"verb": "switchover", "reason": "x" * 201}, "reason must be"),
        ({"verb": "switchover", "dry_run": "yes"}, "dry_run must be"),
        ({"verb": "switchover", "dry_run": 1.0}, "dry_run must be"),
        ({"verb": "inform", "verdict": "dead"}, "node must be"),
        ({"verb": "inform", "node": "b\n", "verdict": "dead"}, "node must be"),
        ({"verb": "inform", "node": "b", "verdict": "DEAD"}, 'verdict must be "dead" or "alive"'),
        ({"verb": "inform", "node": "b", "verdict": "unknown"}, "verdict must be"),
        ({"verb": "inform", "node": "b", "verdict": ["dead"]}, "verdict must be"),
        ({"verb": "inform", "node": "b", "verdict": "dead", "message": 1}, "message must be"),
        ({"verb": "report"}, "verdict must be"),
        ({"verb": "report", "own": []}, "own must be an object"),
        ({"verb": "report", "own": {"verdict": "alive", "epoch": -1}}, "epoch must be"),
        ({"verb": "report", "own": {"verdict": "alive", "epoch": True}}, "epoch must be"),
        ({"verb": "report", "own": {"verdict": "alive", "handicap": "3"}}, "handicap must be"),
        ({"verb": "report", "own": {"verdict": "alive", "elsewhere": 3}}, "elsewhere must be"),
        ({**REPORT, "peers": {"beta": "dead"}}, "peers must be"),
        ({**REPORT, "peers": {"beta\n": {"verdict": "dead"}}}, "the name of a peer must be"),
        ({**REPORT, "peers": {f"n{i}": {"verdict": "dead"} for i in range(65)}}, "at most 64"),
        ({**REPORT, "valid_ms": 0}, "valid_ms must be"),
        ({**REPORT, "valid_ms": 10**9}, "valid_ms must be"),
        ({"verb": "answer", "ok": True}, "rid must be"),
        ({"verb": "answer", "rid": 1, "body": 3}, "body must be an object"),
        ({"verb": "check_set", "name": "db"}, "settings must hold"),
        ({"verb": "check_set", "name": "db", "settings": {"every": 1}}, "the setting every must"),
        ({"verb": "check_set", "name": "db", "settings": {"e\n": "1"}}, "a setting must be"),
        ({"verb": "check_set", "settings": {"every": "1s"}}, "name must be"),
        ({"verb": "check_reset", "name": ""}, "name must be"),
    ],
)
def test_error_for_an_invalid_verb_names_the_mistake(body: dict[str, object], what: str) -> None:
    """The author of a client has only this text to find the mistake."""
    with pytest.raises(BadRequestError, match=what):
        parse_verb(body)


@pytest.mark.parametrize(
    ("kind", "body", "request_"),
    [
        ("3", {"NodeID": -1}, NodeList(-1)),
        ("2", {"NodeID": 1, "NodeStatus": 2}, StatusChange(1, 2, "")),
        ("2", {"NodeID": 1, "NodeStatus": 3, "Message": None}, StatusChange(1, 3, "")),
        ("v", {"VARNAME": "WDState"}, Variable("WDState")),
        ("0", {}, Register("client", native=False)),
        ("0", {"Name": "", "Native": 0}, Register("client", native=False)),
        ("0", {"name": "lifecheck", "native": True}, Register("lifecheck", native=True)),
        ("q", {"verb": "ping"}, Native(Ping())),
    ],
)
def test_each_frame_type_is_parsed_into_its_own_request_class(
    kind: str, body: dict[str, object], request_: Request
) -> None:
    """With one dataclass for each type, a handler's match can be complete."""
    assert parse_request(kind, body) == request_


@pytest.mark.parametrize("kind", ["", "Z", "4", "7", "s", "qq", "\xff"])
def test_an_unknown_type_is_refused_with_pgpools_message(kind: str) -> None:
    """The types of replies are not requests either."""
    with pytest.raises(BadRequestError, match="unknown IPC command type"):
        parse_request(kind, {})


@pytest.mark.parametrize("name", ["x" * 64, "a\x00b", "a\nb", ["x"], 3])
def test_name_of_a_registration_is_a_short_line(name: object) -> None:
    """The name appears in the log and in status."""
    with pytest.raises(BadRequestError, match="Name must be a printable text of 1 to 63"):
        parse_request("0", {"Name": name})


def test_only_a_registration_may_come_without_a_body() -> None:
    """All other types need fields."""
    assert body_of(Frame("0", b"")) == body_of(Frame("0", b"\0")) == {}
    with pytest.raises(FramingError):
        body_of(Frame("3", b""))


JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=9),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=6), inner),
    max_leaves=12,
)
FIELDS = st.sampled_from(
    [
        "verb",
        "NodeID",
        "NodeStatus",
        "Message",
        "VarName",
        "Name",
        "Native",
        "to",
        "reason",
        "dry_run",
        "node",
        "verdict",
        "own",
        "peers",
        "valid_ms",
        "rid",
        "ok",
        "body",
        "settings",
        "epoch",
        "handicap",
        "veto",
    ]
)
VERBS = st.sampled_from(
    ["status", "switchover", "inform", "report", "answer", "check_set", "check_reset"]
)


@pytest.mark.slow
@given(st.sampled_from("023vqdfrci"), VERBS, st.dictionaries(FIELDS, JSON, max_size=8))
def test_any_object_yields_a_request_or_an_error_message(
    kind: str, verb: str, fields: dict[str, object]
) -> None:
    """No input from a client raises any other exception."""
    body = parse_body(json.dumps({"verb": verb, **fields}).encode())
    sentence = "none"
    try:
        parse_request(kind, body)
    except BadRequestError as error:
        sentence = str(error)
    assert 0 < len(sentence) < 400


@pytest.mark.parametrize("elsewhere", [None, "", "db: status 503"])
def test_a_report_may_say_where_the_vip_belongs(elsewhere: str | None) -> None:
    """A missing field is not the same as an empty one, which means `here`."""
    own = {"verdict": "alive"} | ({} if elsewhere is None else {"elsewhere": elsewhere})
    found = parse_verb({"verb": "report", "own": own})
    assert isinstance(found, Report)
    assert found.own.elsewhere == elsewhere

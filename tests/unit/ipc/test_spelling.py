"""Misspelt fields are refused: if they were ignored, something else would happen."""

from typing import get_args

import pytest

from ipc.messages import BadRequestError, Switchover, Verb
from ipc.requests import COMMANDS, FIELDS, OWN_FIELDS, parse_request, parse_verb
from ipc.spelling import refuse_misspelt

WHOLE: dict[str, dict[str, object]] = {
    "form": {},
    "switchover": {"to": "b", "reason": "x", "dry_run": False, "force": False, "for_removal": True},
    "restart_servers": {"id": 7, "round": 2, "action": "restart", "node": "b", "pid": 9},
    "drill": {
        "nodes": ["b"],
        "hold_ms": 9000,
        "ignore_ports": [81],
        "has_test": True,
        "test": 2,
        "test_error": "failed",
        "dry_run": False,
        "id": 1,
        "cancel": False,
    },
    "plan_switchover": {"to": "b", "in_ms": 9000, "cancel": False, "reason": "x", "by": "root"},
    "drain": {
        "node": "b",
        "for_ms": 9000,
        "forever": False,
        "off": False,
        "reason": "x",
        "by": "root",
    },
    "pause": {"for_ms": 9000, "forever": False, "reason": "x", "by": "root"},
    "resume": {"by": "root"},
    "inform": {"node": "b", "verdict": "dead", "message": "x"},
    "report": {"own": {"verdict": "alive"}, "peers": {}, "valid_ms": 9000, "mute": 0},
    "check_set": {"name": "db", "settings": {"fails": "5"}},
    "check_set_all": {"name": "db", "settings": {"fails": "5"}},
    "check_reset_all": {"name": "db"},
    "check_reset": {"name": "db"},
    "leave_out": {"nodes": ["b", "c"]},
    "answer": {"rid": 1, "ok": True, "body": {}},
    "reload": {"dry_run": False, "node": "a", "file": "/etc/a.conf"},
    "service": {"action": "stop", "name": "db", "by": "root", "reason": "x"},
    "change_members": {
        "add": {},
        "remove": ["c"],
        "replace": {},
        "witness": False,
        "tie_breaker": "a",
        "no_tie_breaker": False,
        "dry_run": False,
        "by": "root",
    },
    "key_rotate": {},
    "key_retire": {"force": True},
    "key_saved": {"fingerprint": "ab"},
    "rejoin": {"accept_loss": True},
    "takeover": {"accept_loss": True},
}
"""Each verb that changes something, with all its fields."""


@pytest.mark.parametrize("key", ["dry_run", "dry-run", "dryRun", "DryRun", "DRYRUN", "dry_Run"])
def test_dry_run_is_recognised_in_any_spelling_style(key: str) -> None:
    """If `--dry-run` were not recognised, the VIP would really move."""
    found = parse_verb({"verb": "switchover", "to": "beta", key: True})
    assert found == Switchover("beta", "operator", dry_run=True)


def slips(word: str) -> set[str]:
    """Return the word with one letter missing, doubled, replaced or swapped, at each position."""
    found = set()
    for i in range(len(word)):
        found |= {
            word[:i] + word[i + 1 :],
            word[:i] + word[i] + word[i:],
            word[:i] + "q" + word[i + 1 :],
        }
        found |= {word[:i] + word[i + 1 : i + 2] + word[i] + word[i + 2 :]}
    return found - {word}


@pytest.mark.parametrize(
    ("verb", "field"), [(verb, field) for verb, body in WHOLE.items() for field in body]
)
def test_a_typo_in_any_key_of_any_command_is_refused(verb: str, field: str) -> None:
    """The error names the right field, and nothing is done."""
    assert WHOLE[verb].keys() == set(FIELDS[verb])
    rest = {key: value for key, value in WHOLE[verb].items() if key != field}
    short = {field[0] + field, field[::-1]}
    for slip in short if len(field) < 4 else slips(field):
        if slip.replace("_", "") == field.replace("_", ""):
            continue
        with pytest.raises(BadRequestError, match=f"did you mean {field}\\? Nothing was done"):
            parse_verb({"verb": verb, **rest, slip: WHOLE[verb][field]})


@pytest.mark.parametrize("field", OWN_FIELDS)
def test_a_typo_inside_a_report_is_refused(field: str) -> None:
    """If a veto were ignored, the VIP would stay where it must not be."""
    own = {"verdict": "alive", f"{field}x": "y"}
    if field == "verdict":
        del own["verdict"]
    with pytest.raises(BadRequestError, match=f"did you mean {field}"):
        parse_verb({"verb": "report", "own": own})


@pytest.mark.parametrize("verb", [verb for verb in WHOLE if "dry_run" not in WHOLE[verb]])
def test_a_dry_run_of_a_command_without_one_is_refused(verb: str) -> None:
    """It must not really run instead."""
    for key in ("dry_run", "dry-run", "dryrn", "simulate"):
        with pytest.raises(BadRequestError, match=f"{verb} has no dry_run; nothing was done"):
            parse_verb({"verb": verb, **WHOLE[verb], key: True})
    parse_verb({"verb": verb, **WHOLE[verb], "dry_run": False})


@pytest.mark.parametrize("key", ["target", "node", "name", "destination"])
def test_a_synonym_for_the_target_is_refused(key: str) -> None:
    """Without a target the VIP moves to the best node, which may be another one."""
    with pytest.raises(BadRequestError, match="did you mean to"):
        parse_verb({"verb": "switchover", key: "beta"})


def test_a_duplicate_field_must_have_the_same_value() -> None:
    """With both false and true it is unclear which was meant."""
    with pytest.raises(BadRequestError, match="dry_run is given twice"):
        parse_verb({"verb": "switchover", "dry_run": False, "dry-run": True})
    parse_verb({"verb": "switchover", "to": "b", "TO": "b"})


def test_other_unknown_keys_are_ignored() -> None:
    """Clients may send more than this version knows."""
    for extra in ({"ts": 1, "id": 7, "user": "me"}, {"toe": 1}, {"request": "x" * 60_000}):
        refuse_misspelt({"verb": "switchover", "to": "b", **extra}, FIELDS["switchover"])
    assert parse_verb({"verb": "switchover", "ts": 1}) == Switchover(
        None, "operator", dry_run=False
    )


def test_every_command_is_declared_and_only_queries_are_unguarded() -> None:
    assert {command.result for command in COMMANDS.values()} == set(get_args(Verb))
    assert COMMANDS.keys() - {"status", "ping", "history"} == FIELDS.keys() == WHOLE.keys()


def test_commands_of_one_type_need_the_same_permission() -> None:
    pairs = {(command.result, command.access) for command in COMMANDS.values()}
    assert len(pairs) == len(dict(pairs))


@pytest.mark.parametrize("verb", [verb for verb in WHOLE if "dry_run" in WHOLE[verb]])
def test_a_declared_dry_run_reaches_the_handler(verb: str) -> None:
    assert parse_verb({"verb": verb, **WHOLE[verb], "dry_run": True}).dry_run


def test_a_dry_run_of_a_pgpool_status_change_is_refused() -> None:
    with pytest.raises(BadRequestError, match="has no dry_run"):
        parse_request("2", {"NodeID": 1, "NodeStatus": 1, "dry_run": True})

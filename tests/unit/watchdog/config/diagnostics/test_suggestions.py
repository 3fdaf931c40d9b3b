"""Hints are tested before they are shown; here each of them is applied."""

import tomllib

import pytest

from tests.unit.watchdog.config import test_rules
from tests.unit.watchdog.config.checks import test_rules as test_check_rules
from tests.unit.watchdog.config.following import followed, problems
from tests.unit.watchdog.config.samples import GOOD
from tests.unit.watchdog.config.test_schema import WRONG, with_option
from watchdog.config.diagnostics import suggestions
from watchdog.config.options import OPTIONS
from watchdog.config.partial import validate_tables

SPELT = [
    ("hooks.escalation", "/bin/systemctl start x && touch /x", '["/bin/sh", "-c", "/bin/systemctl'),
    ("hooks.escalation", "/bin/true", ""),
    ("hooks.escalation", "sh -c true", '["/usr/bin/sh", "-c", "true"]'),
    ("hooks.escalation", ["sh", "/x"], '["/usr/bin/sh", "/x"]'),
    ("hooks.escalation", "~/bin/x", "write the full path"),
    ("hooks.escalation", "$HOME/x y", '["/path", "argument"]'),
    ("hooks.escalation", "/bin/x 'a b' c", '["/bin/x", "a b", "c"]'),
    ("check.c.command", "/usr/bin/pg_isready -q || exit 1", '"-c", "/usr/bin/pg_isready -q ||'),
    ("check.c.memory", 0.9, '"90%"'),
    ("check.c.memory", "0,9", '"90%"'),
    ("check.c.memory", 85, '"85%"'),
    ("check.c.tcp", 80, '"127.0.0.1:80"'),
    ("check.c.tcp", "http://127.0.0.1:80/x", '"127.0.0.1:80"'),
    ("check.c.tcp", "::1:80", '"[::1]:80"'),
    ("check.c.http", "127.0.0.1:8008/health", '"http://127.0.0.1:8008/health"'),
    ("check.c.http", "me:hunter2@127.0.0.1/", "http://127.0.0.1:8008/health"),
    ("check.c.http", "http://127.0.0.1/?a=b c", '"http://127.0.0.1/?a=b%20c"'),
    ("check.c.status", "200,302", "write [200, 302]"),
    ("check.c.status", "2xx", "write each code: [200, 204, 302]"),
    ("check.c.ping", "10.0.0.1, 10.0.0.254", '["10.0.0.1", "10.0.0.254"]'),
    ("check.c.expect", "+PONG", r"write '\+PONG'"),
    ("check.c.ping", "10.0.0.001", '"10.0.0.1"'),
    ("check.c.ping", ["10.0.0.1 ", "[fd00::1]"], '["10.0.0.1", "fd00::1"]'),
    ("http.listen", "*:8780", '"0.0.0.0:8780"'),
    ("http.listen", ":8780", '"0.0.0.0:8780"'),
    ("http.listen", "localhost:8780", '"127.0.0.1:8780"'),
    ("vip.v.address", "10.0.0.100 255.255.255.0", '"10.0.0.100/255.255.255.0"'),
    ("vip.v.address", "10.0.0.100/24 dev eth0", '"10.0.0.100/24"'),
    ("vip.v.address", ["10.0.0.100/24"], '"10.0.0.100/24"'),
    ("vip.v.address", "10.0.0.100/24\u00a0", '"10.0.0.100/24"'),
    ("vip.v.address", "192.0.2.100 / 24", '"192.0.2.100/24"'),
    ("vip.v.address", "[fd00::100]/64", '"fd00::100/64"'),
    ("vip.v.address", "10.0.0.100/24, 10.0.0.101/24", "a table for each"),
    ("vip.v.address", ["10.0.0.100/24", "10.0.0.101/24"], "a table for each"),
    ("vip.v.interface", "eth0:1", '"eth0"'),
    ("nodes.a.address", "10.0.0.012", '"10.0.0.12"'),
    ("nodes.a.address", "[fd00::12]", '"fd00::12"'),
    ("nodes.a.address", "10.0.0.12/24", '"10.0.0.12"'),
    ("nodes.a.address", "10.0.0.0/24", "write the address itself"),
    ("nodes.a.address", "10.0.0.12:9000", '"10.0.0.12"'),
    ("cluster.listen", "0.0.0.0:9000", '"0.0.0.0"'),
    ("nodes.a.address", "tcp://10.0.0.12", '"10.0.0.12"'),
    ("nodes.a.priority", "3", "write 3"),
    ("nodes.a.priority", 3.0, "write 3"),
    ("nodes.a.role", "Member", '"member"'),
    ("cluster.failback", True, '"auto"'),
    ("cluster.failback", "no", '"off"'),
    ("cluster.timing", "Fast", '"fast"'),
    ("cluster.port", "9000", "write 9000"),
    ("cluster.failback_delay", "1m30s", '"90s"'),
    ("cluster.failback_delay", "5 minutes", '"5m"'),
    ("cluster.failback_delay", "1,5s", '"1500ms"'),
    ("cluster.failback_delay", "1d", '"24h"'),
    ("cluster.failback_delay", 60, 'write "60ms" or "60s"'),
    ("cluster.failback_delay", "60", 'write "60ms" or "60s"'),
    ("cluster.failback_delay", ".5s", '"500ms"'),
    ("cluster.name", "“shop”", '"shop"'),
    ("cluster.authkey_file", " /hunter2", "`quorumdog key gen`"),
    ("ipc.admin_uids", ["root"], "[0]"),
]  # fmt: skip


BETWEEN = {
    **{text: GOOD + text for text, *_ in test_check_rules.WRONG},
    **{new: GOOD.replace(old, new) for old, new, *_ in test_rules.BETWEEN},
    "port = 8780": GOOD.replace("[nodes]", "port = 8780\n[http]\n[nodes]"),
}


def spelt(path: str, value: object) -> dict:
    """Return valid tables, except for one value."""
    text = with_option(_known(path), suggestions.written(value))
    return tomllib.loads(text)


def _known(path: str) -> tuple[str, ...]:
    parts = tuple(path.split("."))
    if parts[0] in {"nodes", "vip"}:
        return (parts[0], "*", parts[2])
    return next(p for p in OPTIONS if p[0] == parts[0] and p[-1] == parts[-1])


@pytest.mark.parametrize(("path", "value"), WRONG, ids=str)
def test_a_hint_that_is_followed_gives_a_value_that_the_option_takes(path, value) -> None:
    """A hint must never lead to the next error."""
    data = tomllib.loads(with_option(path, value))
    (problem,) = validate_tables(data).errors
    for changed in followed(data, problem):
        assert problem.path not in [left.path for left in validate_tables(changed).errors], (
            problem.hint
        )


@pytest.mark.parametrize("name", BETWEEN, ids=lambda name: name[:60])
def test_a_hint_between_options_that_is_followed_leaves_no_error(name) -> None:
    """The same for rules between several options."""
    data = tomllib.loads(BETWEEN[name])
    (problem, *_) = problems(data)
    for changed in followed(data, problem):
        assert problems(changed) == [], problem.hint


@pytest.mark.parametrize(("path", "value", "hint"), SPELT, ids=str)
def test_a_value_in_another_spelling_gets_the_right_one(path, value, hint) -> None:
    """Other spellings come from keepalived, pgpool, systemd, spreadsheets and people."""
    data = spelt(path, value)
    found = problems(data)
    if not hint:
        assert found == []
        return
    (problem,) = found
    assert hint in problem.hint
    assert "hunter2" not in problem.hint
    for changed in followed(data, problem):
        assert problems(changed) == []


def test_a_file_with_spaces_in_its_name_is_one_word(tmp_path) -> None:
    """If it were split at the spaces, the file would not exist."""
    hook = tmp_path / "my hooks" / "up now.sh"
    hook.parent.mkdir()
    hook.touch()
    (problem,) = problems(spelt("hooks.escalation", str(hook)))
    assert problem.hint == f'write ["{hook}"]'


def test_every_example_is_accepted() -> None:
    """Users copy examples as they are."""
    for path, option in OPTIONS.items():
        for example in suggestions.EXAMPLES.get(option.kind, ())[:1]:
            if "pki" not in path and path[0] not in {"timing", "hooks", "check"}:
                text = with_option(path, suggestions.written(example))
                assert validate_tables(tomllib.loads(text)).errors == [], path

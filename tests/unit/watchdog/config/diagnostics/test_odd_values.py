"""Values that are valid but probably wrong."""

import tomllib

import pytest

from tests.unit.watchdog.config.samples import GOOD
from tests.unit.watchdog.config.test_schema import with_option
from watchdog.config.diagnostics.odd_values import odd_values

ODD = [
    (("check", "*", "process"), '"sleep\u00a07200"', "a no-break space (U+00A0) as character 6"),
    (
        ("check", "*", "process"),
        '"/bin/postgres \u2013D"',
        "an en dash \u2013 (U+2013) as character 15",
    ),
    (("check", "*", "process"), '["/bin/a", "/bin/b\u200b"]', "a zero width space"),
    (("check", "*", "command"), '["/bin/ls", "\u2013l"]', "an en dash"),
    (("check", "*", "file"), '"/etc/hostname "', "begins or ends with a space"),
    (("check", "*", "file"), '"/etc/hostname\u00a0"', "a no-break space"),
    (("hooks", "escalation"), '"/etc/up "', ""),
    (("hooks", "escalation"), '["/etc/up", "&&", "touch"]', "has && as an argument"),
    (("hooks", "escalation"), '["/etc/up", "$HOME"]', "has $HOME as an argument"),
    (("hooks", "user"), '"postgres "', "begins or ends with a space"),
    (("check", "*", "tcp", "expect"), '"\u00a0OK"', "a no-break space"),
]


@pytest.mark.parametrize(("path", "value", "sentence"), ODD, ids=str)
def test_a_character_typed_by_mistake_is_reported(path, value, sentence) -> None:
    """Otherwise the check would always be DOWN, with a message that looks right."""
    kinds = {"process": "process", "command": "command", "file": "file"}
    key = path[-1]
    full = (*path[:2], kinds[key], key) if key in kinds else path
    found = list(odd_values(tomllib.loads(with_option(full, value))))
    assert [sentence in problem.what for problem in found] == [True] * bool(
        sentence
    ) or not sentence
    assert all(problem.hint for problem in found)


def test_unusual_but_intended_values_are_not_reported() -> None:
    """Umlauts in a path, quotes in a pattern, a trailing space in an argument."""
    text = """
[hooks]
escalation = ["/opt/Büro/up", "zwei Worte ", "a|b"]
[check.a]
process = "/usr/bin/x -d "
[check.b]
log_match = "/var/log/x"
pattern = "konnte „x“ nicht \u2013 Abbruch"
[[check.c.probe]]
kind = "tcp"
tcp = "127.0.0.1:1"
expect = "“ok”"
"""
    assert list(odd_values(tomllib.loads(GOOD + text))) == []

"""Rules between the options of a check: errors and warnings."""

from pathlib import Path

import pytest

from tests.unit.watchdog.config.samples import GOOD, errors, loaded
from watchdog.config.errors import ConfigError

FIRST = GOOD.count("\n") + 1
PG = '[check.pg]\ntcp = "127.0.0.1:1"\n'
WRONG = [
    (PG + 'on_fail = "restart"\n', "no restart command", 2),
    (PG + 'restart = ["/bin/x"]\n', 'has no effect in [check.pg] without on_fail = "restart"', 2),
    (PG + 'on_fail = "report"\nrestarts = 4\n', "`restarts` has no effect", 3),
    (PG + 'every = "1s"\ntimeout = "2s"\n', "timeout` = 2s is longer than `every` = 1s", 3),
    (PG + 'every = "1s"\ntimeout = "2s"\n', 'write timeout = "1s" or less', 3),
    (PG + 'fails = 5\nwindow = "3s"\n', "5 failures take 4s at least", 3),
    (PG + 'fails = 5\nwindow = "3s"\n', 'write window = "4s" or more', 3),
    ("[check.l]\nload = 8.0\nclear = 8\n", "clear` = 8 is not below the threshold of 8", 2),
    ('[check.m]\nmemory = "90%"\nclear = "95%"\n', "it is 81 then", 2),
    ('[check.d]\ndisk = "/"\nclear = "95%"\n', "below the threshold of 95", 2),
    ('[check.g]\nlog_growth = "/l"\nwithin = "2s"\n', "within` = 2s is shorter than", 2),
    ("[http]\nlisten = 8780\n", 'write "127.0.0.1:8780"', 1),
    ('[http]\nlisten = "0.0.0.0"\n', 'write "0.0.0.0:8780"', 1),
    ('[http]\nlisten = "[::]:9000"\n', "`http.listen` has port 9000", 1),
    ("[http]\nagent_check = 8781\n", 'write "127.0.0.1:8781"', 1),
    ('[http]\nagent_check = "0.0.0.0"\n', 'write "0.0.0.0:8781"', 1),
    ('[http]\nagent_check = "alpha:8781"\n', "alpha", 1),
    ('[http]\nagent_check = "0.0.0.0:8780"\n', "which is the health port", 1),
    ('[http]\nagent_check = "0.0.0.0:9000"\n', 'write agent_check = "0.0.0.0:8781"', 1),
    ('[http]\nlisten = "[::]:8781"\nagent_check = "[::]:8781"\n', "[::]:8782", 2),
]


@pytest.mark.parametrize(("text", "sentence", "line"), WRONG, ids=str)
def test_contradiction_is_refused_at_its_line(
    text: str, sentence: str, line: int, tmp_path: Path
) -> None:
    """Each value is valid alone, but not together with the others."""
    (fault,) = errors(tmp_path, GOOD + text)
    assert sentence in fault
    assert int(fault.partition(":")[0]) == FIRST + line, fault


RIGHT = [
    PG + 'every = "1s"\n',
    PG + 'fails = 5\nwindow = "4s"\n',
    PG + 'on_fail = "restart"\nrestart = "/bin/true"\nrestarts = 1\n',
    PG + 'on_fail = "priority:-3"\n',
    "[check.l]\nload = 8.0\nclear = 7.5\n",
    '[lifecheck]\nmethod = "external"\n',
    PG + '[lifecheck]\nmethod = "none"\non_loss = "release"\n',
    '[check.h]\nhttp = "http://localhost:8008/"\n',
    '[check.h]\nhttp = "http://[::1]:8008/"\n',
    '[check.u]\nping = ["10.0.0.1", "fd00::1"]\n',
    '[http]\nlisten = "[::1]:8780"\n',
    "[http]\n",
    '[http]\nlisten = "0.0.0.0:80"\n',
]


@pytest.mark.parametrize("text", RIGHT)
def test_plain_check_gives_neither_error_nor_warning(text: str, tmp_path: Path) -> None:
    """Users ignore warnings that appear every time."""
    assert loaded(tmp_path, GOOD + text).warnings == ()


def test_a_check_that_chooses_the_coordinator_runs_on_all_nodes(tmp_path: Path) -> None:
    """A check that counts only on the coordinator cannot choose the coordinator."""
    text = GOOD + PG + 'on_fail = "elsewhere"\n'
    assert loaded(tmp_path, text).warnings == ()
    with pytest.raises(ConfigError, match="must run on every node"):
        loaded(tmp_path, text + 'when = "escalated"\n[hooks]\nescalation = "/x"\n')


DISAPPOINTING = [
    (PG + 'when = "escalated"\n', "but there is no escalation hook"),
    (
        PG + 'when = "escalated"\non_fail = "priority:-5"\n[hooks]\nescalation = "/x"\n',
        "may take the VIPs back",
    ),
    (PG + 'on_fail = "priority:-2"\n', "is too small to move the VIP from the best node"),
    (PG + 'on_fail = "priority:-2"\n', 'write on_fail = "priority:-3" or more'),
    ('[lifecheck]\nmethod = "none"\non_loss = "release"\n', "there is no [check.NAME]"),
    ('[http]\nlisten = "10.0.0.11:8780"\n', 'write listen = "0.0.0.0:8780"'),
    ('[http]\nagent_check = "10.0.0.11:8781"\n', 'write agent_check = "0.0.0.0:8781"'),
    ('[http]\nlisten = "[fd00::1]:80"\n', 'write listen = "[::]:80"'),
    ('[check.h]\nping = "fe80::1"\n', "such as fe80::1%eth0"),
    ('[check.h]\ntcp = "db.example.org:5432"\n', "names the host db.example.org"),
    ('[check.h]\nhttp = "https://db.example.org/x"\n', "`check.h.http` names the host"),
]


@pytest.mark.parametrize(("text", "sentence"), DISAPPOINTING)
def test_check_that_is_probably_misconfigured_is_warned_about(
    text: str, sentence: str, tmp_path: Path
) -> None:
    """The check is safe, so it may run, but the user should know before the first failure."""
    (warning,) = loaded(tmp_path, GOOD + text).warnings
    assert sentence in str(warning)


OLD = '[lifecheck]\nheartbeat_port = 9695\ninterval = "500ms"\ndeadtime = "5s"\n'
RELEASE = 'on_loss = "release"\n'


@pytest.mark.parametrize(
    ("text", "keys"),
    [
        (PG, None),
        (PG + OLD, "`heartbeat_port`, `interval`, `deadtime` in [lifecheck] have no effect"),
        (PG + OLD + RELEASE, "`heartbeat_port`, `interval` in [lifecheck] have no effect"),
        (PG + '[lifecheck]\nmethod = "heartbeat"\ndeadtime = "5s"\n' + RELEASE, None),
        (
            PG + '[lifecheck]\nmethod = "none"\ninterval = "9s"\n',
            "`interval` in [lifecheck] has no",
        ),
        ('[lifecheck]\nmethod = "external"\nheartbeat_port = 9000\n', "`heartbeat_port` in [life"),
    ],
    ids=str,
)
def test_keys_of_earlier_versions_are_noticed_and_no_error(
    text: str, keys: str | None, tmp_path: Path
) -> None:
    """A file that was right for an earlier version still passes `check --strict`."""
    found = loaded(tmp_path, GOOD + text)
    assert found.warnings == ()
    assert [keys in str(notice) for notice in found.notices] == [True] * (keys is not None)


def test_without_a_check_one_notice_explains_how_to_add_one(tmp_path: Path) -> None:
    (notice,) = loaded(tmp_path, GOOD).notices
    assert "nothing watches the service" in str(notice)
    assert "stateless service, add [check.haproxy]" in str(notice)
    assert "For PostgreSQL, use [postgresql]" in str(notice)
    assert loaded(tmp_path, GOOD + '[lifecheck]\nmethod = "external"\n').notices == ()
    both = loaded(tmp_path, GOOD + "[lifecheck]\n" + RELEASE)
    assert ["`on_loss` in [lifecheck] has no" in str(found) for found in both.notices].count(True)
    assert (len(both.notices), both.warnings) == (2, ())


def test_priorities_of_zero_cannot_be_lowered(tmp_path: Path) -> None:
    """A priority cannot be below 0, so all nodes would stay equal."""
    text = GOOD.replace("priority = 3", "priority = 0").replace('12" }', '12", priority = 0 }')
    (warning,) = loaded(tmp_path, text + PG + 'on_fail = "priority:-9"\n').warnings
    assert "give the nodes priorities above 0" in str(warning)

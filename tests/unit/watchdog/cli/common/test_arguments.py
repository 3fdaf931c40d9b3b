"""Unambiguous input is accepted; anything else gets a hint.

Points in time, as people type them.

Every spelling of a duration on every command, and times around daylight saving changes.
"""

import time
from datetime import UTC, datetime
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from tests.unit.watchdog.cli.runs import run
from watchdog.cli.common import arguments, clusters
from watchdog.cli.common.arguments import (
    RepeatedOptionsCommand,
    moment,
    once,
    read_coming,
    read_moment,
    read_span,
    short_moment,
)
from watchdog.cli.group import main
from watchdog.cli.manual import command_tree
from watchdog.cli.monitoring import status
from watchdog.cli.operations import key, node
from watchdog.cli.operations.maintenance import duration_fields

ROWS = [
    {"name": "alpha", "address": "10.0.0.11", "port": 9000},
    {"name": "beta", "address": "fd00::12", "port": 9000},
]


@pytest.mark.parametrize(
    ("word", "name"),
    [
        ("beta", "beta"),
        ("Beta", "beta"),
        ("10.0.0.11", "alpha"),
        ("10.0.0.11:9000", "alpha"),
        ("fd00::12", "beta"),
        ("[FD00::12]", "beta"),
        ("gamma", "gamma"),
        ("10.0.0.1", "10.0.0.1"),
    ],
)
def test_a_node_can_be_given_by_name_or_address(word: str, name: str) -> None:
    """Unknown names are sent to the daemon, whose answer lists the names."""
    assert arguments.node(word, ROWS) == name


def test_an_address_of_two_nodes_is_not_replaced_by_a_name() -> None:
    """Two daemons on one machine have the same address."""
    twins = [
        {"name": name, "address": "127.0.0.1", "port": 9000 + n} for n, name in enumerate("ab")
    ]
    assert arguments.node("127.0.0.1", twins) == "127.0.0.1"
    assert arguments.node("127.0.0.1:9001", twins) == "b"


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        (["status", "beta"], "run it on the other node"),
        (["status", "/etc/x.conf"], "`quorumdog status --config /etc/x.conf`"),
        (["wait", "alpha"], "`quorumdog wait --coordinator alpha`"),
        (["run", "my.conf"], "`quorumdog run --config my.conf`"),
        (["run", "beta"], "`--node beta`"),
        (["form", "beta"], "takes no name"),
        (["nodes", "beta"], "it lists all nodes"),
        (["check", "/etc/x.conf"], "`quorumdog check --config /etc/x.conf`"),
        (["check", "postgres"], "`quorumdog check test postgres`"),
        (["hook", "escalation"], "`quorumdog hook test escalation`"),
        (["key", "generate"], "`quorumdog key gen`"),
        (["help"], "`quorumdog --help`"),
        (["Restart"], "`systemctl restart quorumdog`"),
        (["STATUS"], "did you mean `status`?"),
        (["promote"], "quorumdog service promote NAME"),
        (["cancel"], "quorumdog drain NODE --cancel"),
        (["members"], "`quorumdog node list`"),
        (["resume", "beta"], "`quorumdog drain beta --cancel`"),
        (["postgresql", "promote", "beta"], "`quorumdog switchover NODE`"),
        (["postgresql", "promote", "x.conf"], "`quorumdog postgresql promote --config x.conf`"),
        (["drain", "b", "off"], "`quorumdog drain NODE --cancel`"),
        (["pause", "off"], "`quorumdog pause --cancel`"),
        (["postgresql", "switchover"], "`quorumdog switchover`"),
        (["postgresql", "failover"], "`quorumdog switchover`"),
        (["postgresql", "reinit"], "`quorumdog postgresql clone`"),
        (["node", "tie-breaker", "b", "--cancel"], "either the NAME of a node or --off"),
        (["failover"], "`quorumdog switchover`"),
        (["status", "--set", "port=9001"], "write TABLE.KEY=VALUE, such as cluster.port=9001"),
        (["switchover", "a", "b"], "does not take 'b'"),
        (["switchover", "a", "--to", "b"], "a and b; name one node"),
    ],
)
def test_an_extra_argument_gets_a_hint(words: list[str], hint: str) -> None:
    """The exit code is 2, and no request was sent."""
    found = CliRunner().invoke(main, words)
    assert found.exit_code == 2
    assert hint in " ".join(found.stderr.split())


def test_a_tilde_after_an_equals_sign_is_expanded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Shells do not replace a `~` after an equals sign."""
    monkeypatch.setenv("HOME", str(tmp_path))
    found = CliRunner().invoke(main, ["status", "--config=~/x.conf"])
    assert f"{tmp_path}/x.conf" in found.stderr


def test_a_setting_may_have_blanks_around_its_equals_sign(tmp_path: Path) -> None:
    """`run` accepts that too, so both commands must find the same daemon."""
    (tmp_path / "x.conf").write_text("")
    words = ["status", f"--config={tmp_path}/x.conf", "--set", f"cluster.run_dir = {tmp_path}"]
    assert f"no answer at {tmp_path}/.s." in CliRunner().invoke(main, words).stderr


def test_deeply_nested_brackets_give_an_error_message(tmp_path: Path) -> None:
    """The message refers to `check`, which explains the error."""
    (tmp_path / "x.conf").write_text("x = " + "[" * 5000)
    found = CliRunner().invoke(main, ["status", f"--config={tmp_path}/x.conf"])
    assert found.exit_code == 3
    assert "quorumdog check" in found.stderr


@click.command(cls=RepeatedOptionsCommand)
@click.option("--vip", multiple=True)
@click.option("--name", multiple=True, callback=once, default=["main"])
def command(vip: tuple[str, ...], name: str) -> None:
    """Print the values."""
    click.echo(f"{name}: {' '.join(vip)}")


@pytest.mark.parametrize(
    ("words", "printed"),
    [
        (["--vip", "a", "b", "--name", "x", "--vip=c", "d"], "x: a b c d"),
        (["--name", "x", "--name", "x"], "x: "),
        (["--vip", "--name", "a"], "main: --name a"),
        (["--name", "x", "y"], "Got unexpected extra argument (y)"),
        (["--name", "x", "--name=y"], "given as x and as y"),
    ],
    ids=str,
)
def test_a_multi_value_option_takes_the_arguments_that_follow_it(
    words: list[str], printed: str
) -> None:
    """This applies only to options that accept several words."""
    assert printed in CliRunner().invoke(command, words).output


@pytest.mark.parametrize("group", ["check", "key", "node", "service", "hook"])
def test_the_summaries_of_subcommands_are_not_cut_off(group: str) -> None:
    assert "..." not in run(group, "--help").stdout.partition("Commands:")[2]


@pytest.mark.parametrize("group", [x.path[1] for x in command_tree().subcommands if x.subcommands])
def test_an_unknown_subcommand_is_a_usage_error(group: str) -> None:
    result = run(group, "beta")
    assert result.exit_code == 2
    assert "has no subcommand 'beta'" in result.stderr


@pytest.mark.parametrize(
    "words",
    [
        one.path[1:]
        for one in command_tree().walk()
        if any("--config" in option.flags and option.default for option in one.options)
    ],
    ids=" ".join,
)
def test_every_command_defaults_to_the_file_of_the_selected_cluster(words, monkeypatch) -> None:
    monkeypatch.setattr(clusters, "find", lambda name: Path(f"/{name}.conf"))
    assert "/db.conf" in run("--cluster", "db", *words, "--help").stdout


NOW = datetime(2026, 3, 2, 9, 30, 15, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("03:12", datetime(2026, 3, 2, 3, 12, tzinfo=UTC)),
        ("9:30:15", NOW),
        ("23:00", datetime(2026, 3, 1, 23, 0, tzinfo=UTC)),
        ("2h", datetime(2026, 3, 2, 7, 30, 15, tzinfo=UTC)),
        ("90s ago", datetime(2026, 3, 2, 9, 28, 45, tzinfo=UTC)),
        ("2026-02-28 03:12", datetime(2026, 2, 28, 3, 12, tzinfo=UTC)),
        ("2026-02-28T03:12:00.500Z", datetime(2026, 2, 28, 3, 12, 0, 500_000, tzinfo=UTC)),
        ("2026-02-28", datetime(2026, 2, 28, tzinfo=UTC)),
    ],
)
def test_the_usual_forms_of_a_past_time_are_parsed(text: str, expected: datetime) -> None:
    """A time of day is the last one that has passed."""
    assert read_moment(text, NOW) == int(expected.timestamp() * 1000)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("25:00", "write a time"),
        ("yesterday", "write a time"),
        ("", "write a time"),
        ("2026-03-03", "in the future"),
        ("999999h", "more than ten years"),
    ],
)
def test_an_invalid_past_time_is_refused_with_a_hint(text: str, words: str) -> None:
    """Nothing is guessed."""
    with pytest.raises(click.BadParameter, match=words):
        read_moment(text, NOW)


def test_a_moment_is_printed_with_its_milliseconds() -> None:
    """An impossible one comes from a broken clock or node, and is no reason to fail."""
    assert moment(1_772_443_815_042).endswith(":15.042")
    assert moment(10**18) == "at an impossible time"


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90s", 90),
        ("30m", 1800),
        ("30 min", 1800),
        ("1h30m", 5400),
        ("2 hours", 7200),
        ("1.5h", 5400),
        ("3d", 259_200),
    ],
)
def test_the_usual_forms_of_a_duration_are_parsed(text: str, seconds: int) -> None:
    """Several units may follow each other."""
    assert read_span(text) == seconds * 1000


@pytest.mark.parametrize("text", ["", "0s", "5ms", "2", "soon", "-2h", "3650d", "9" * 500 + "h"])
def test_an_invalid_duration_is_refused(text: str) -> None:
    """Nothing, or ten years."""
    with pytest.raises(click.BadParameter):
        read_span(text)


def test_a_scheduled_time_means_its_next_occurrence() -> None:
    """A time of day that has passed is that of tomorrow."""
    now = datetime(2026, 3, 2, 9, 30)  # noqa: DTZ001 local time
    assert read_coming("10:00", now) - int(now.timestamp() * 1000) == 30 * 60_000
    assert read_coming("09:00", now) - int(now.timestamp() * 1000) == 23.5 * 3_600_000
    assert read_coming("2026-03-02 09:31", now) == int(now.timestamp() * 1000) + 60_000


@pytest.mark.parametrize(
    "text", ["25:00", "", "2h", "2026-03-02 09:00", "2036-03-02", "9999-12-31"]
)
def test_a_scheduled_time_in_the_past_or_far_future_is_refused(text: str) -> None:
    """The error says what to type."""
    with pytest.raises(click.BadParameter):
        read_coming(text, datetime(2026, 3, 2, 9, 30))  # noqa: DTZ001 local time


START = datetime(2026, 3, 2, 9, 30, tzinfo=UTC)
NOW_MS = int(START.timestamp() * 1000)


def timeout(parameters):
    (option,) = (one for one in parameters if "--timeout" in one.opts)
    return option.type


SECONDS = {
    "wait": timeout(status.wait_command.params),
    "node": timeout(node.add.params),
    "key": timeout(key.rotate.params),
    "drain": lambda text: duration_fields(text, forever=False)["for_ms"] / 1000,
    "history": lambda text: (NOW_MS - read_moment(text, START)) / 1000,
}
ALL = " ".join(SECONDS)


@pytest.mark.parametrize("command", SECONDS)
@pytest.mark.parametrize(
    ("spellings", "seconds", "refused_by"),
    [
        (("90s", " 90 s ", "90sec", "90 seconds", "90000ms", "1.5m", "1m30s"), 90, ""),
        (("30m", "30M", "30 m", "30min", "30 minutes", "0.500000h"), 1800, ""),
        (("1h30m", "1h 30m", "1 hour 30 minutes", "1.5h"), 5400, ""),
        (("1d", "1 day", "24h", "24 hours"), 86_400, ""),
        (("2d", "2 days", "48h"), 172_800, "key"),
        (("32d",), 2_764_800, "key drain"),
        (("30", " 30 ", "30.0"), 30, "drain history"),
        (("1.5",), 1.5, "drain history"),
        (("500ms", "0.5s"), 0.5, "drain"),
        (("0s", "0ms", "0m"), 0, "node drain"),
        (("0",), 0, "node drain history"),
        (("", "s", "-1s", "1,5s", "1h30", "1w", "1mo", "1e3", "inf", "9" * 500 + "h"), 0, ALL),
    ],
)
def test_a_duration_means_the_same_for_every_command(command, spellings, seconds, refused_by):
    for text in spellings:
        if command in refused_by.split():
            with pytest.raises(click.UsageError):
                SECONDS[command](text)
        else:
            assert SECONDS[command](text) == seconds, text


@pytest.fixture
def central_europe():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("central_europe")
@pytest.mark.parametrize(
    ("now", "text", "expected"),
    [
        ("2026-10-27 12:00+01", "2026-10-20 03:12", "2026-10-20 03:12+02"),
        ("2026-04-01 12:00+02", "2026-03-20 03:12", "2026-03-20 03:12+01"),
        ("2026-10-25 12:00+01", "23:00", "2026-10-24 23:00+02"),
        ("2026-10-25 12:00+01", "24h", "2026-10-24 13:00+02"),
        ("2026-10-25 02:10+01", "02:40", "2026-10-25 02:40+02"),
        ("2026-10-25 02:50+01", "02:40", "2026-10-25 02:40+01"),
        ("2026-10-27 12:00+01", "20261020", "2026-10-20 00:00+02"),
        ("2026-10-27 12:00+01", "0001-01-01", "0001-01-01 00:00+00"),
    ],
)
def test_a_past_time_has_the_utc_offset_of_its_own_date(now, text, expected):
    local = datetime.fromtimestamp(datetime.fromisoformat(now).timestamp())  # noqa: DTZ006
    assert read_moment(text, local) == datetime.fromisoformat(expected).timestamp() * 1000


@pytest.mark.usefixtures("central_europe")
@pytest.mark.parametrize(
    ("at", "shown"),
    [
        ("2026-10-25 01:59:59+02", "2026-10-25 01:59:59.000"),
        ("2026-10-25 02:30+02", "2026-10-25 02:30:00.000+02:00"),
        ("2026-10-25 02:30+01", "2026-10-25 02:30:00.000+01:00"),
        ("2026-10-25 03:00+01", "2026-10-25 03:00:00.000"),
        ("2026-03-29 03:00+02", "2026-03-29 03:00:00.000"),
    ],
)
def test_a_displayed_time_is_unambiguous_and_can_be_typed_again(at, shown):
    time_at = datetime.fromisoformat(at)
    at_ms = int(time_at.timestamp() * 1000)
    assert moment(at_ms) == shown
    assert read_moment(shown, datetime(2027, 1, 1)) == at_ms  # noqa: DTZ001
    assert short_moment(time_at, time_at) == shown[11:16] + shown[23:]


@pytest.mark.usefixtures("central_europe")
@pytest.mark.parametrize(
    ("now", "expected"),
    [
        ("2026-10-25 02:10+02", "2026-10-25 02:30+02"),
        ("2026-10-25 02:40+02", "2026-10-25 02:30+01"),
        ("2026-10-25 02:40+01", "2026-10-26 02:30+01"),
        ("2026-03-29 01:00+01", "2026-03-29 03:30+02"),
    ],
)
def test_a_coming_time_of_day_is_its_next_occurrence(now, expected):
    local = datetime.fromtimestamp(datetime.fromisoformat(now).timestamp())  # noqa: DTZ006
    assert read_coming("02:30", local) == datetime.fromisoformat(expected).timestamp() * 1000

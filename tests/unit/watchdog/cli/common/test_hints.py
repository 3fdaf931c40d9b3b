"""Unambiguous input is accepted; anything else gets a hint."""

from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from tests.unit.watchdog.cli.runs import run
from watchdog.cli.common import hints
from watchdog.cli.common.hints import RepeatedOptionsCommand, once
from watchdog.cli.group import main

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
    assert hints.node(word, ROWS) == name


def test_an_address_of_two_nodes_is_not_replaced_by_a_name() -> None:
    """Two daemons on one machine have the same address."""
    twins = [
        {"name": name, "address": "127.0.0.1", "port": 9000 + n} for n, name in enumerate("ab")
    ]
    assert hints.node("127.0.0.1", twins) == "127.0.0.1"
    assert hints.node("127.0.0.1:9001", twins) == "b"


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
def test_each_word_belongs_to_the_option_before_it(words: list[str], printed: str) -> None:
    """This applies only to options that accept several words."""
    assert printed in CliRunner().invoke(command, words).output


@pytest.mark.parametrize("group", ["check", "key", "node", "service", "hook"])
def test_the_summaries_of_subcommands_are_not_cut_off(group: str) -> None:
    assert "..." not in run(group, "--help").stdout.partition("Commands:")[2]

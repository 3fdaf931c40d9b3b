"""Repeated options: no value is dropped."""

import click
import pytest
from click.testing import CliRunner

from watchdog.cli.common.repeated_options import RepeatedOptionsCommand, once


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

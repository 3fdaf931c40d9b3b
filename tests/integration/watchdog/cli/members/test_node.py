"""Argument parsing of `quorumdog node`."""

import pytest
from click.testing import CliRunner

from watchdog.cli.group import main


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("add d 10.0.0.14", "'d': write NAME=ADDRESS"),
        ("replace c=", "'c=': write NAME=ADDRESS"),
        ("add d=10.0.0.14 d=10.0.0.15", "d is named twice"),
        ("remove c c", "c is named twice"),
        ("remove", "Missing argument"),
        ("remove c --timeout soon", "write a duration"),
        ("list", "to list the members: `quorumdog status`"),
    ],
)
def test_invalid_arguments_are_rejected_before_contacting_the_daemon(words: str, said: str) -> None:
    """The error says what to type."""
    found = CliRunner().invoke(main, ["node", *words.split(), "--socket", "/nonexistent"])
    assert found.exit_code == 2
    assert said in found.stderr


@pytest.mark.parametrize("verb", ["add", "replace"])
def test_the_broadcast_address_of_a_local_network_is_refused(verb: str) -> None:
    """Loopback is the network that every machine has."""
    words = ["node", verb, "d=127.255.255.255", "--socket", "/nonexistent"]
    found = CliRunner().invoke(main, words)
    assert found.exit_code == 1
    assert "is the broadcast address of 127.0.0.0/8" in found.stderr

"""Errors of the client itself; tests/integration/ipc/test_client.py tests it with a real server."""

from pathlib import Path

import pytest

from ipc.client import RefusedError, UnreachableError, call


def test_error_for_a_missing_socket_has_path_and_reason(tmp_path: Path) -> None:
    """The command line uses both for its advice."""
    with pytest.raises(UnreachableError) as caught:
        call(tmp_path / "none", "ping")
    assert caught.value.where == str(tmp_path / "none")
    assert "No such file" in caught.value.why


def test_request_that_is_too_long_is_not_sent(tmp_path: Path) -> None:
    """Client and server have the same limit."""
    with pytest.raises(UnreachableError, match="longer than"):
        call(tmp_path / "none", "ping", {"x": "y" * 70_000})


def test_a_refusal_carries_the_daemons_message() -> None:
    """`kind` distinguishes a refusal (6) from a time-out of other nodes (8)."""
    error = RefusedError("6", "not the coordinator")
    assert (error.kind, str(error)) == ("6", "not the coordinator")

"""What other processes of its user can do to a node process that is still starting."""

import os
import signal
import subprocess
from collections.abc import Iterator

import pytest

from watchdog.guardian.programs import children, users

pytestmark = pytest.mark.needs("other_users")

STARTING = ("/bin/sh", "-c", f"echo >&{children.GUARD_FD}; exec cat <&{children.GUARD_FD}")
"""Stands for a node process that has not yet made itself undumpable."""


@pytest.fixture
def account() -> users.Account:
    found = users.find("nobody")
    assert found
    return found


@pytest.fixture
def key() -> Iterator[int]:
    descriptor = children.sealed("authkey", b"secret")
    yield descriptor
    os.close(descriptor)


def error_of(account: users.Account, *command: str, stdin: int | None = None) -> str:
    argv = [*users.prefix(account, keeps_nothing=True), *command]
    return subprocess.run(
        argv, stdin=stdin, env=children.ENVIRONMENT, capture_output=True, text=True, check=False
    ).stderr


@pytest.mark.needs("locked_memory")
def test_a_starting_node_process_cannot_be_inspected(account: users.Account, key: int) -> None:
    plan = children.SealedPlan(key, key)
    handles = children.InheritedDescriptors(plan, key, key, key, key)
    node = children.NodeProcess(STARTING, handles, account, "normal")
    try:
        os.set_blocking(node.fd, True)
        assert node.read() == b"\n"
        for name in (f"fd/{children.KEY_FD}", "mem"):
            assert "Permission denied" in error_of(account, "cat", f"/proc/{node.pid}/{name}")
    finally:
        node.signal(signal.SIGKILL)
        os.waitpid(node.pid, 0)
        node.close()


def test_sealed_memory_cannot_be_opened_through_proc(account: users.Account, key: int) -> None:
    assert not error_of(account, "cat", stdin=key)
    assert "Permission denied" in error_of(account, "cat", "/proc/self/fd/0", stdin=key)

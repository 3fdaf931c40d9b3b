"""One call of a real provider program: its privileges, its output, and its bond to the lease."""

import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.deadlines import until
from watchdog.guardian.programs.providers import ProviderCall
from watchdog.plan.model import ExternalPlan
from watchdog.timing import clock
from watchdog.timing.instant import SECOND

NODE = SimpleNamespace(cluster="test", name="alpha", address="127.0.0.1")
ESCAPING = 'setsid sleep 600 & echo $! > "$QUORUMDOG_PARAM_FOLDER/pid"; wait'


@pytest.fixture
def folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as name:
        made = Path(name)
        made.chmod(0o1777)
        (made / "token").touch(0o600)
        (made / "token").write_text("0123456789abcdefghij\n")
        yield made


def start(folder: Path, script: str, action: str = "report", **options: object) -> ProviderCall:
    program = folder / "provider"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    table = {"provider": (str(program),), "credentials": str(folder / "token")} | options
    plan = ExternalPlan("web", "203.0.113.10", params={"folder": str(folder)}, **table)
    return ProviderCall(NODE, plan, action, 7)


def answer(call: ProviderCall) -> str:
    assert os.waitpid(call.pid, 0)[1] == 0
    return call.finish().line()


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ('echo "here $1 $QUORUMDOG_EPOCH $(id -u) $(id -G)"', "here report 7 65534 65530"),
        ('grep -q \'"node": "alpha"\' && echo here', "here"),
        ('echo "unknown sent $(cat "$QUORUMDOG_CREDENTIALS_FILE")"', "unknown sent ***"),
        ("yes | head -n 200000; echo pending retry-after=1.5", "pending retry-after=2"),
        ("echo here; echo refused > /dev/stderr; exit 3", "unknown exit code 3: refused"),
        ("echo hereabouts", "unknown it printed none of"),
        ("no-such-command", "misconfigured exit code 127"),
    ],
)
def test_the_last_output_line_of_a_provider_is_its_answer(
    folder: Path, script: str, expected: str
) -> None:
    assert answer(start(folder, script)).startswith(expected)


@pytest.mark.parametrize("option", ["provider", "credentials", "user"])
def test_a_missing_prerequisite_of_a_provider_is_reported_with_a_remedy(
    folder: Path, option: str
) -> None:
    value = ("/absent",) if option == "provider" else "/absent"
    problem, remedy = answer(start(folder, "echo here", **{option: value})).split("; ")
    assert problem.startswith("misconfigured")
    assert "/absent" in problem
    assert remedy


def test_credentials_that_everyone_can_read_are_refused(folder: Path) -> None:
    (folder / "token").chmod(0o644)
    assert "chmod 600" in answer(start(folder, "echo here"))


def test_a_hung_program_is_killed_at_its_timeout(folder: Path) -> None:
    assert answer(start(folder, "sleep 600", timeout_ms=1000)) == "unknown no answer within 1s"


def test_a_claim_does_not_start_under_a_lease_that_has_expired_meanwhile(folder: Path) -> None:
    call = start(folder, ESCAPING, "claim")
    call.permit(clock.boot_ns())
    assert "no longer the coordinator" in answer(call)
    assert not (folder / "pid").exists()


@pytest.mark.parametrize("end", ["step-down", "no renewal"])
def test_a_claim_and_its_children_end_with_the_lease(folder: Path, end: str) -> None:
    call, file = start(folder, ESCAPING, "claim", timeout_ms=600_000), folder / "pid"
    call.permit(clock.boot_ns() + 600 * SECOND)
    until("the claim", lambda: file.exists() and file.read_text())
    if end == "step-down":
        call.finish()
        os.waitpid(call.pid, 0)
    else:
        call.permit(clock.boot_ns() + SECOND // 5)
        assert "no longer the coordinator" in answer(call)
    assert not Path("/proc", file.read_text().strip()).exists()

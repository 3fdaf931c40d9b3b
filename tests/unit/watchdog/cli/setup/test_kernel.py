"""What the kernel allows this process, and the messages if it does not."""

import os
import shlex
import shutil
import sys
from pathlib import Path

import pytest

from tests.unit.watchdog.config.samples import GOOD, loaded
from watchdog.cli.setup import kernel
from watchdog.cli.setup.kernel import (
    CAP_NET_ADMIN,
    as_root,
    best_scheduling,
    has_capability,
    reset_problems,
    scheduling_problem,
    scheduling_refusal,
    vip_problem,
)
from watchdog.config.schema import Config


def test_ordinary_scheduling_is_always_permitted() -> None:
    """So `init` can always write a valid class."""
    assert scheduling_refusal("normal") is None
    assert scheduling_refusal(best_scheduling()) is None


@pytest.mark.parametrize("kind", ["rt", "nice", "normal"])
def test_testing_a_scheduling_class_restores_the_previous_one(kind: str) -> None:
    """The process that tries the classes is not the daemon."""
    before = os.sched_getscheduler(0), os.getpriority(os.PRIO_PROCESS, 0)
    scheduling_refusal(kind)
    assert (os.sched_getscheduler(0), os.getpriority(os.PRIO_PROCESS, 0)) == before


def test_the_message_for_a_refused_class_has_both_solutions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The message names both solutions: allow it, or change the class on all nodes."""

    def refuse(*_: object) -> None:
        raise PermissionError(1, "Operation not permitted")

    monkeypatch.setattr(os, "sched_setscheduler", refuse)
    problem = scheduling_problem(loaded(tmp_path).config)
    assert problem is not None
    assert 'scheduling = "rt" is not permitted to this process' in problem.what
    assert "operation not permitted" in problem.what
    assert "LimitRTPRIO" in problem.hint
    assert "on all nodes" in problem.hint
    config = loaded(tmp_path, GOOD.replace("[nodes]", 'scheduling = "normal"\n[nodes]')).config
    assert scheduling_problem(config) is None


def test_vip_without_permission_to_add_addresses_is_a_problem(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A witness adds no addresses, and hooks alone need no capability."""
    config = loaded(tmp_path).config
    monkeypatch.setattr(kernel, "has_capability", lambda number: number != CAP_NET_ADMIN)
    problem = vip_problem(config, "alpha")
    assert problem is not None
    assert "CAP_NET_ADMIN" in problem.why
    assert "hooks" in problem.hint
    assert vip_problem(config, None) is not None
    assert vip_problem(config, "gamma") is None
    assert vip_problem(loaded(tmp_path, GOOD.partition("[vip")[0]).config, "alpha") is None
    monkeypatch.setattr(kernel, "has_capability", lambda _: True)
    assert vip_problem(config, "alpha") is None


def test_an_unknown_capability_is_absent() -> None:
    assert not has_capability(63)


def test_only_effective_capabilities_count(monkeypatch: pytest.MonkeyPatch) -> None:
    status = "CapPrm:\t000001ffffffffff\nCapEff:\t0000008000001000\nCapBnd:\t000001ffffffffff\n"
    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_text", lambda *_, **__: status)
        found = list(filter(has_capability, range(64)))
    assert found == [CAP_NET_ADMIN, 39]


def with_cluster(folder: Path, line: str) -> Config:
    """Return the configuration GOOD with more lines in [cluster]."""
    return loaded(folder, GOOD.replace("[nodes]", f"{line}\n[nodes]")).config


def test_an_unusable_device_is_a_problem(tmp_path: Path) -> None:
    """Devices are not opened, because that would start the watchdog."""
    for path, sentence in (
        (tmp_path / "none", "cannot be used: no such file or directory"),
        (tmp_path, "is not a device"),
    ):
        text = f'timing = "watchdog"\nwatchdog_device = "{path}"'
        (problem,) = reset_problems(with_cluster(tmp_path, text))
        assert problem.what == f"{path} {sentence}"
        assert problem.path == ("cluster", "watchdog_device")
    text = 'timing = "watchdog"\nwatchdog_device = "/dev/null"'
    assert list(reset_problems(with_cluster(tmp_path, text))) == []


def test_an_unwritable_sysrq_trigger_is_a_problem(tmp_path: Path) -> None:
    """For example without sysrq in the kernel, or in a container. Nothing is written to test it."""
    config = with_cluster(tmp_path, 'self_fence = "sysrq"')
    trigger = tmp_path / "trigger"
    (problem,) = reset_problems(config, str(trigger))
    assert problem.path == ("cluster", "self_fence")
    trigger.touch()
    assert list(reset_problems(config, str(trigger))) == []
    assert trigger.read_bytes() == b""
    assert list(reset_problems(loaded(tmp_path).config, str(tmp_path / "x"))) == []


def test_the_command_suggested_for_root_quotes_its_arguments() -> None:
    """Spaces are quoted, and `sudo` is suggested only if it is installed."""
    start = "sudo " if shutil.which("sudo") else "as root: "
    assert as_root(["/bin/sh", "-c", "a b"]) == f"{start}sh -c 'a b'"


def test_a_program_outside_the_sudo_path_gets_its_full_path() -> None:
    """For example a program in a virtual environment."""
    assert shlex.split(as_root([sys.executable, "x"]))[-2:] == [sys.executable, "x"]

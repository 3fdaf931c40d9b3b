"""The sockets that are opened for lifecheck. If one cannot be opened, that is only logged."""

import fcntl
import json
import os
import subprocess
import sys
from collections.abc import Sequence
from typing import Any

import pytest

from tests.integration.plans import plan_json
from watchdog.guardian.programs import children

ALL = ["process_connector", "exit_tracepoint", "exiting_poll"]
REPORT = """
import os, sys
print(sys.argv[1:], "there" if os.path.exists("/proc/self/fd/4") else "gone")
"""


Done = tuple[int, str, str]


def plan(*kinds: str, accelerators: list[str] | None = None) -> dict[str, Any]:
    """A plan whose checks have probes of these kinds."""
    numbers = {"every_ms": 1000, "timeout_ms": 500, "fails": 1, "rises": 1}
    more = {"window_ms": 0, "start_delay_ms": 0, "options": {}}
    checks = [
        {
            "name": kind,
            "when": "always",
            "on_fail": {"kind": "release"},
            "probes": [{"kind": kind, **numbers, **more}],
        }
        for kind in kinds
    ]
    lifecheck = {"checks": checks, "accelerators": accelerators or []}
    return plan_json("alpha", ["alpha"], 9000) | {"lifecheck": lifecheck}


MODULE = "watchdog.guardian.programs.privileged"


def become(
    document: dict[str, Any], *more: str, before: Sequence[str] = (), module: str = MODULE
) -> Done:
    """Run it before a program that reports. Returns exit code, stdout and stderr."""
    given = {3: children.sealed("plan", json.dumps(document).encode())}
    if "--key-fd" in more:
        given[4] = children.sealed("key", b"k" * 40)
    words = [*before, sys.executable, "-I", "-m", module]
    words += [sys.executable, "-I", "-c", REPORT, "--plan-fd", "3", *more]
    # pass_fds keeps the numbers, but fixed ones are needed here. One may be in use by another file.
    moved = {to: fcntl.fcntl(fd, fcntl.F_DUPFD, 50) for to, fd in given.items()}
    pairs = ", ".join(f"os.dup2({fd}, {to})" for to, fd in moved.items())
    closed = ", ".join(f"os.close({fd})" for fd in moved.values())
    program = f"import os, sys; {pairs}; {closed}; os.execvp(sys.argv[1], sys.argv[1:])"
    done = subprocess.run(
        [sys.executable, "-c", program, *words],
        pass_fds=moved.values(),
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    for fd in (*given.values(), *moved.values()):
        os.close(fd)
    return done.returncode, done.stdout, done.stderr


def test_lifecheck_gets_its_plan_and_no_key() -> None:
    """Lifecheck runs user programs, and with the authkey it could forge an exit release."""
    code, out, _ = become(plan())
    assert code == 0
    assert out.startswith("['--plan-fd', '3'] gone")


def test_the_key_of_a_guardian_from_before_an_upgrade_is_closed() -> None:
    """The old guardian still runs, and passes the authkey to its children."""
    module = "watchdog.guardian.privileged"  # the path in that release
    code, out, _ = become(plan(), "--key-fd", "4", "--guard-fd", "0", module=module)
    assert code == 0
    assert out.startswith("['--plan-fd', '3', '--guard-fd', '0'] gone")


@pytest.mark.needs("raw_sockets", "ipv6")
def test_only_sockets_that_the_plan_needs_are_opened() -> None:
    """A process without privileges must not get more than it needs."""
    assert "--icmp" not in become(plan("tcp", accelerators=ALL))[1]
    assert "--perf-fds" not in become(plan("tcp", accelerators=ALL))[1]
    code, out, err = become(plan("ping", "process", accelerators=["exiting_poll"]))
    assert code == 0
    assert "--icmp-fd" in out
    assert "--icmp6-fd" in out
    assert "--connector-fd" not in out
    assert err == ""


@pytest.mark.needs("other_users")
def test_a_socket_that_cannot_be_opened_is_only_logged() -> None:
    """In a container without privileges lifecheck works too, but notices some things later."""
    bare = ("setpriv", "--bounding-set=-all", "--inh-caps=-all", "--")
    code, out, err = become(plan("ping", "process", accelerators=ALL), before=bare)
    assert code == 0
    assert out.startswith("['--plan-fd', '3'")
    assert "--icmp-fd" not in out
    assert "event=not_available level=info" in err
    assert "what=icmp6" in err


def test_accelerators_are_handed_over_where_this_machine_has_them() -> None:
    """Each one is passed, or reported as missing."""
    code, out, err = become(plan("process", accelerators=ALL))
    assert code == 0
    for argument, what in (("--connector-fd", "process_connector"), ("--perf-fds", "exit_trace")):
        assert (argument in out) != (f"what={what}" in err)

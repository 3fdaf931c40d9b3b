"""When `quorumdog service test` may start a service."""

import pytest

from tests.shell import test_agents_trial
from tests.shell.test_agents_agent import script
from tests.shell.test_cli_service_commands import run
from tests.unit.watchdog.config.samples import written
from tests.unit.watchdog.config.test_service_rules import in_cluster
from tests.unit.watchdog.test_service_view import with_app

STOPPED = with_app(state="stopped", stopped={"by": "ann"})
"""The node gamma is not reachable."""


@pytest.mark.parametrize(
    ("body", "line", "options", "code", "said"),
    [
        ({}, "", (), 0, "keeps the conventions"),
        (with_app() | {"services": None}, "", (), 1, "does not report app"),
        (STOPPED, "", (), 0, "keeps the conventions"),
        (with_app(), "", (), 1, "`quorumdog service stop app`"),
        (STOPPED, "shared_storage = true", (), 1, "add --force"),
        ({}, "shared_storage = true", (), 1, "add --force"),
        ({}, "shared_storage = true", ("--force",), 0, "keeps the conventions"),
    ],
)
def test_it_never_makes_a_service_run_twice(body, line, options, code, said, tmp_path) -> None:
    """A second mount of a shared disk destroys it."""
    table = f'[service.app]\nagent = "{script(tmp_path, test_agents_trial.GOOD)}"\n{line}'
    file = written(tmp_path, in_cluster(f'fence = "/f"\ndata_dir = "{tmp_path}"') + table)
    found = run(tmp_path, [body], "test", "app", "--config", file, *options)
    assert (found.exit_code, said in found.output) == (code, True), found.output

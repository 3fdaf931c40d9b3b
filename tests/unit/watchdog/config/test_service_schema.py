"""Values of `[service.NAME]`; test_schema.py has the wrong ones."""

import pytest

from tests.unit.watchdog.config.samples import GOOD, errors
from watchdog.config.service_schema import read_agent, read_params


@pytest.mark.parametrize(
    ("text", "kind", "target"),
    [
        ("ocf:linbit:drbd", "ocf", "/usr/lib/ocf/resource.d/linbit/drbd"),
        ("lsb:nginx", "lsb", "/etc/init.d/nginx"),
        ("systemd:app@1", "systemd", "app@1.service"),
        ("/opt/my app", "program", "/opt/my app"),
    ],
)
def test_an_agent_is_written_as_in_pacemaker(text, kind, target) -> None:
    assert read_agent(text) == (text, kind, target)


def test_an_agent_without_its_kind_is_refused(tmp_path) -> None:
    (fault,) = errors(tmp_path, f'{GOOD}[service.a]\nagent = "mariadb"')
    assert "builtin:mariadb" in fault


def test_numbers_and_booleans_become_text() -> None:
    """An environment has only strings."""
    assert read_params({"port": 80, "force": True}) == {"port": "80", "force": "true"}


@pytest.mark.parametrize("value", ['"password=hunter2"', '{ password = ["hunter2"] }'])
def test_an_error_does_not_show_a_parameter(value, tmp_path) -> None:
    """Errors go to the journal."""
    (fault,) = errors(tmp_path, f'{GOOD}[service.a]\nagent = "/a"\nparams = {value}')
    assert "hunter2" not in fault

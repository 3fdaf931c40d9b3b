"""The node process reads the tree that guardian and runner write, here in a plain directory."""

import pytest

from watchdog.guardian.directories import group_tag_of
from watchdog.guardian.resources import service_groups
from watchdog.shell.monitors.service_cgroups import ServiceCgroups


@pytest.fixture
def groups(tmp_path, monkeypatch):
    monkeypatch.setattr(service_groups, "mount", lambda: str(tmp_path))
    return service_groups.ServiceGroups(service_groups.PREFIX + group_tag_of(str(tmp_path)))


def are_stopped(groups):
    return ServiceCgroups(groups.mount, (groups.mount,)).are_stopped()


def test_a_missing_tree_proves_nothing(groups):
    assert not are_stopped(groups)


@pytest.mark.parametrize(
    "mark",
    [
        lambda x: x.permit(7),
        lambda x: x.link("db", x.kept("db")),
        lambda x: service_groups.make(f"{x.root}/leased/_db"),
    ],
)
def test_services_have_stopped_once_the_kill_is_complete(groups, mark):
    mark(groups)
    assert not are_stopped(groups)
    groups.kill_exclusive()
    assert are_stopped(groups)


def test_an_owed_stop_outlasts_the_kill(groups):
    groups.owe("db")
    groups.kill_exclusive()
    assert not are_stopped(groups)
    groups.release("db")
    assert are_stopped(groups)

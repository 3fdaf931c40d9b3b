"""systemd units by their cgroups, on this machine."""

import os
from pathlib import Path

import pytest

from harness.process_lab import control_group, sleeper, title
from lifecheck.processes import matching


def test_a_cgroup_hierarchy_is_found() -> None:
    """If both versions are mounted, version 2 is used."""
    for root in matching.roots():
        assert Path(root, "cgroup.procs").exists()


@pytest.mark.needs("cgroups")
def test_a_unit_is_found_while_its_cgroup_has_a_process() -> None:
    """In any depth, with or without `.service`. A unit with an empty cgroup is not running."""
    unit = title()
    with control_group(f"{unit}.slice") as above:
        below = above / f"{unit}.service"
        below.mkdir()
        assert matching.find(unit) is None
        with sleeper(title()) as child:
            (below / "cgroup.procs").write_text(str(child.pid))
            assert matching.find(unit) == matching.find(f"{unit}.service") == str(below)
            assert matching.members(str(below)) == {child.pid}
            assert matching.members(str(above)) == {child.pid}


def test_a_deleted_cgroup_has_no_processes() -> None:
    """systemd deletes the cgroup of a unit that has ended."""
    assert matching.members("/nowhere") == frozenset()
    assert matching.find(f"{title()}-{os.getpid()}") is None

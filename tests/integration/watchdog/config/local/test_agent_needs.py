"""Warnings about OCF agents that need Pacemaker. The agents are only read, never run."""

from pathlib import Path

import pytest

from watchdog.config.local.agents import pacemaker_warnings
from watchdog.plan.services import ServicePlan

pytestmark = pytest.mark.slow  # `make slow` installs the agents
AGENTS = Path("/usr/lib/ocf/resource.d/heartbeat")


def warnings(name, source=None, where=None, **params) -> str:
    source = source or (AGENTS / name).read_text(errors="replace")
    can_promote = '<action name="promote"' in source
    where = where or ("promoted" if can_promote else "everywhere")
    plan = ServicePlan("s", name, "ocf", str(AGENTS / name), params, where=where)
    return " ".join(map(repr, pacemaker_warnings(plan, source, "ab", can_promote=can_promote)))


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("galera", "promotes all nodes"),
        ("pgsql", "[postgresql]"),
        ("rabbitmq-cluster", "cibadmin"),
        ("azure-events", "crm_simulate"),
        ("sg_persist", "node IDs"),
        ("mpathpersist", "node IDs"),
        ("ClusterMon", "crm_mon"),
        ("storage-mon", "/usr/sbin/attrd_updater"),
        ("ethmonitor", "location rules"),
        ("mariadb", 'node_list = "a b"'),
    ],
)
def test_an_agent_that_needs_pacemaker_is_reported(name, text) -> None:
    assert text in warnings(name)


@pytest.mark.parametrize(
    "name",
    ["nginx", "Filesystem", "redis", "mysql", "apache", "IPaddr2", "Stateful", "VirtualDomain"],
)
def test_an_agent_that_works_is_not_reported(name) -> None:
    assert not warnings(name)


def test_a_warning_depends_on_how_the_agent_is_used() -> None:
    assert not warnings("pgsql", where="coordinator")
    assert not warnings("mariadb", node_list="b a")
    assert "only as a replicated service" in warnings("mariadb", where="coordinator")


@pytest.mark.parametrize(
    ("line", "is_reported"),
    [
        ("crm_resource -r x --ban", True),
        ("pcs resource move x", True),
        ("attrd_updater -n up -U 1", True),
        ("crm_resource -r x --locate", False),
        ("crm_attribute -n site -G", False),
        ("  # crm_failcount -G", False),
        ("<longdesc>Run\ncibadmin -Q</longdesc>", False),
    ],
)
def test_an_unknown_agent_is_judged_by_its_commands(line, is_reported) -> None:
    assert bool(warnings("own", f"#!/bin/sh\n{line}\n")) == is_reported

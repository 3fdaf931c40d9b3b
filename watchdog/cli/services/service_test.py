"""`quorumdog service test`: exercises a service's agent on this node, and prints each step.

The test must not make a service run on two nodes. If the daemon is running, the service must first
be stopped in the cluster. If the daemon is not running, a service on shared storage needs --force.
"""

import asyncio
import tempfile
import textwrap
from typing import Any

import click

from ipc.client import RefusedError, UnreachableError, call
from watchdog.cli.common.configured import loaded_or_exit, refuse
from watchdog.cli.common.local import REFUSED_CODE, DaemonSocket, fail, find
from watchdog.cli.setup import installation
from watchdog.config.errors import ConfigError
from watchdog.config.local.addresses import find_node, machine_addresses
from watchdog.config.services.local import agent_problems, service_plan
from watchdog.guardian import directories
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents import agent_files
from watchdog.resources.agents.agent import Agent, AgentTrial, TrialStep
from watchdog.resources.agents.calls import AgentContext
from watchdog.status import services
from watchdog.status.parse import normalize
from watchdog.timing.duration import format_ms


def try_agent(
    name: str,
    *,
    force: bool,
    config: str,
    node: str | None,
    settings: tuple[str, ...],
    socket: str | None,
) -> int:
    installation.require_system_calls()
    loaded = loaded_or_exit(config, settings)
    known, nodes = loaded.config.service, loaded.config.nodes
    if name not in known:
        there = f"known services: {', '.join(known) or 'none'}"
        fail(REFUSED_CODE, f"there is no service {name!r} in {config}", there)
    here, unknown = find_node(nodes, node, machine_addresses())
    problems = list(agent_problems(name, known[name]))
    if node is not None and here is None and unknown is not None:
        problems.append(unknown)
    if problems:
        refuse(ConfigError(map(loaded.locate, problems)))
    service = service_plan(name, known[name])
    if not force:
        _refuse_if_in_use(
            service, find(config, node, settings, socket), loaded.config.cluster.data_dir
        )
    click.echo(f"{name}: {service.agent}")
    if service.after:
        click.echo(f"  the test does not start its dependencies: {', '.join(service.after)}")
    addresses = {key: row.address for key, row in nodes.items() if row.role != "witness"}
    with tempfile.TemporaryDirectory(prefix="quorumdog-service-") as directory:
        context = AgentContext(here or next(iter(addresses)), addresses, directory)
        trial = AgentTrial(Agent(service, context), _print)
        with agent_files.under_test(name):
            asyncio.run(trial.run())
    if trial.violations:
        click.echo(f"{trial.violations} of the steps violated the conventions")
        return REFUSED_CODE
    click.echo("the agent follows the conventions")
    if not trial.pid:
        every = format_ms(service.monitors[0].every_ms)
        click.echo(f"no main process is known (`pid_file`), so failures are found within {every}")
    return 0


def _refuse_if_in_use(service: ServicePlan, daemon: DaemonSocket, data_dir: str) -> None:
    name = service.name
    try:
        body: dict[str, Any] = call(daemon.socket, "status", key=daemon.key)
    except (UnreachableError, RefusedError):
        body = {}
    found = next((row for row in services.services(normalize(body)) if row["name"] == name), None)
    if not found and (body or directories.is_running(data_dir)):
        fail(
            REFUSED_CODE,
            f"the daemon runs, but does not report {name}, which may run on another node",
            "if the service is new, or is stopped on all nodes, add --force",
        )
    if found and (
        not found["stopped"] or any(p["state"] != "stopped" for p in found["nodes"].values())
    ):
        fail(
            REFUSED_CODE,
            f"the cluster manages {name}, so the test could make it run on two nodes",
            f"run `quorumdog service stop {name}` before the test, and `start` after it",
        )
    if service.shared_storage and not (found and all(row["reachable"] for row in body["nodes"])):
        fail(
            REFUSED_CODE,
            f"{name} uses shared storage, and it is not known whether another node is using it",
            "make sure that none is, then add --force",
        )


def _print(step: TrialStep) -> None:
    result, verdict = step.result, "WRONG" if step.violation else "ok"
    click.echo(f"  {verdict:6}{step.title:14}{result.took_ms:6} ms  {result.state:9} {result.text}")
    for line in textwrap.wrap(step.violation, 92):
        click.echo(f"        {line}")

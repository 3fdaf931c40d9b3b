"""`quorumdog fence test`: verifies from this node that the others could be fenced.

It reads the configuration file, so it also works before the daemon is started or reloaded.
"""

import asyncio
import json
import sys
from typing import Literal, NamedTuple, Unpack

import click

from ipc.client import RefusedError, UnreachableError, call
from watchdog.cli.common import hints
from watchdog.cli.common.configured import loaded_or_exit, refuse
from watchdog.cli.common.hints import DAEMON_PARAMS
from watchdog.cli.common.local import (
    REFUSED_CODE,
    DaemonOptions,
    DaemonSocket,
    fail,
    find,
    printable,
)
from watchdog.cli.setup import installation
from watchdog.config.errors import ConfigError
from watchdog.config.local.addresses import find_node, machine_addresses
from watchdog.config.services.fence import fence_agent, omits_own_device
from watchdog.config.services.local import fence_problems
from watchdog.resources.agents.fencing import FenceAgent
from watchdog.status.parse import normalize


class FenceTestResult(NamedTuple):
    node: str
    ok: bool
    state: Literal["on", "off", "unknown"]
    text: str


@click.group(cls=hints.HintingGroup, params=[*DAEMON_PARAMS])
@click.pass_context
def command(ctx: click.Context, /, **where: Unpack[DaemonOptions]) -> None:
    """Test the fence agent and its devices."""
    # Options may also precede the subcommand.
    ctx.default_map = {"test": {key: value for key, value in where.items() if value}}


@command.command(
    params=[click.Argument(["name"], metavar="[NODE]", required=False), *DAEMON_PARAMS]
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def test(name: str | None, *, as_json: bool, **where: Unpack[DaemonOptions]) -> None:
    """Verify that this node could fence NODE, or each node, without fencing any.

    The parameters are validated, and the device is asked for the node's status. Run this on every
    node except witnesses.

    Exit code: 0 passed, 1 failed or the agent cannot be tested, 2 the configuration is invalid.
    """
    installation.require_system_calls()
    loaded = loaded_or_exit(where["config"], where["settings"])
    config = loaded.config
    if config.cluster.fence is None:
        fail(REFUSED_CODE, f"{loaded.file} has no fence agent", "set `fence` in [cluster]")
    here, unknown = find_node(config.nodes, where["node"], machine_addresses())
    if where["node"] is not None and here is None and unknown is not None:
        refuse(ConfigError([loaded.locate(unknown)]))
    servers = [key for key, row in config.nodes.items() if row.role != "witness"]
    if here is not None and here not in servers:
        fail(REFUSED_CODE, f"{here} is a witness, which fences no node", "run this on the others")
    if name is not None and name not in servers:
        what = "is a witness, which is never fenced" if name in config.nodes else "is not a node"
        fail(REFUSED_CODE, printable(f"{name} {what}"), f"name one of: {', '.join(servers)}")
    if problems := list(fence_problems(config)):
        refuse(ConfigError(map(loaded.locate, problems)))
    if here is not None and omits_own_device(config, here):
        servers.remove(here)
    alive = _reachable(find(**where))
    agent = fence_agent(config, here or "")
    results = asyncio.run(_test_all(agent, [name] if name else servers, here, alive))
    is_ok = all(result.ok for result in results)
    if as_json:
        rows = [result._asdict() for result in results]
        click.echo(json.dumps({"ok": is_ok, "agent": agent.plan.argv[0], "nodes": rows}, indent=2))
    else:
        width = max(len(result.node) for result in results)
        for node, ok, _, text in results:
            click.echo(printable(f"{node:{width}}  {'ok' if ok else 'FAILED':6}  {text}"))
    sys.exit(0 if is_ok else REFUSED_CODE)


def _reachable(daemon: DaemonSocket) -> list[str]:
    """Return the nodes that the local daemon reaches; [] if it is not running."""
    try:
        body = normalize(call(daemon.socket, "status", key=daemon.key))
    except (UnreachableError, RefusedError):
        return []
    return [row["name"] for row in body["nodes"] if row["reachable"]]


async def _test_all(
    agent: FenceAgent, names: list[str], here: str | None, alive: list[str]
) -> list[FenceTestResult]:
    error = await agent.describe() or agent.error_of("")
    if not error and not agent.targets:
        error = (
            "not tested: the arguments of the agent are not in its metadata; use `fence_params`"
            if agent.meta
            else "not tested: the program has no metadata, so any call might fence the node"
        )
    if error:
        return [FenceTestResult(name, False, "unknown", error) for name in names]
    return [
        await _test(agent, name, is_local=name == here, is_alive=name in alive) for name in names
    ]


async def _test(agent: FenceAgent, name: str, *, is_local: bool, is_alive: bool) -> FenceTestResult:
    if error := await agent.validate(name):
        return FenceTestResult(name, False, "unknown", error)
    if not agent.can_poll:
        text = "the parameters are valid; the agent has no action that queries the device"
        return FenceTestResult(name, True, "unknown", text)
    result = await agent.poll(name)
    if not result.ok:
        # Many BMCs share a network port with their machine, and cannot be reached from it.
        text = f"the device cannot be queried: {result.text}"
        if is_local and not agent.needs_unfencing:
            text += "; a node never fences itself, so test this from another one"
        elif not agent.needs_unfencing:  # agents rarely distinguish a rejected login from no answer
            text += "; check the address and the credentials in `fence_params`"
        return FenceTestResult(name, False, "unknown", text)
    if "status" not in agent.actions:
        return FenceTestResult(name, True, "unknown", "the device answers; it reports no status")
    if result.state == "running":
        return FenceTestResult(
            name, True, "on", f"the device reports it as on ({result.took_ms} ms)"
        )
    if agent.needs_unfencing:
        text = "it is not unfenced; its daemon does that once it has a quorum and runs no service"
    elif is_alive or is_local:
        text = "the device reports it as off, although it is running; check its `fence_params`"
    else:
        text = "the device reports it as off; if it is running, its `fence_params` are wrong"
    return FenceTestResult(name, False, "off", text)

"""Warns of fence settings that would fail, fence the wrong machine, or expose a password.

These are not errors, because earlier releases start with such a file. The daemon raises an alarm,
and refuses a fence that would be unsafe. No device is contacted here.
"""

import asyncio
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from watchdog.config.errors import OptionProblem
from watchdog.config.schema import Config
from watchdog.config.services.local import fence_part, fence_problems
from watchdog.plan.codec import decode
from watchdog.plan.services import FencePlan
from watchdog.resources.agents.calls import AgentContext
from watchdog.resources.agents.fence_checks import agent_name
from watchdog.resources.agents.fencing import FenceAgent, is_password

TABLE_HINT: Final = (
    "give each node its own table in `fence_params`, such as {node} = {{ ... }}; "
    "`man {agent}` lists the parameters"
)


def fence_agent(config: Config, node: str) -> FenceAgent:
    """Return the configured fence agent, as `node` runs it."""
    part = fence_part(config)
    assert part is not None, "no fence agent is configured"
    addresses = {name: row.address for name, row in config.nodes.items() if row.role != "witness"}
    return FenceAgent(decode(FencePlan, part, {}), AgentContext(node, addresses, ""))


def omits_own_device(config: Config, node: str | None) -> bool:
    """Return True if this is the file of one node of a pair, with only its peer's parameters."""
    tables = (config.cluster.fence_params or {}).keys() - {""}
    return len(config.nodes) == 2 and len(tables) == 1 and tables == config.nodes.keys() - {node}


def fence_warnings(config: Config, node: str | None, *, is_quick: bool) -> Iterator[OptionProblem]:
    """Validate the parameters for each node. `is_quick` skips the agent's `validate-all`."""
    is_witness = node is not None and config.nodes[node].role == "witness"
    if config.cluster.fence is None or is_witness or any(fence_problems(config)):
        return
    agent = fence_agent(config, node or "")
    path = ("cluster", "fence_params" if config.cluster.fence_params else "fence")
    if error := asyncio.run(agent.describe()):
        yield OptionProblem(path, error, "", f"see what `{agent.plan.argv[0]} -o metadata` prints")
    if omits_own_device(config, node) and not agent.needs_unfencing:
        agent.targets.pop(node or "", None)
    flaws = {name: flaw for name in ("", *agent.targets) if (flaw := agent.flaw_of(name))}
    for flaw in dict.fromkeys(flaws.values()):
        why = "such a fence is refused, so a failover waits for the operator"
        yield OptionProblem(
            ("cluster", "fence") if "" in flaws else path, flaw.problem, why, flaw.remedy
        )
    if "" in flaws:
        return
    errors = {
        agent.error_of(name) if is_quick else asyncio.run(agent.validate(name)): name
        for name in agent.targets
        if name not in flaws
    }
    if agent_name(agent.plan.argv) == "fence_dummy" and not any(errors):
        what, why = "fence_dummy only simulates a fence", "a fenced node keeps running"
        yield OptionProblem(("cluster", "fence"), what, why, "use it only in a test cluster")
    for error, name in errors.items():
        if error:
            why = "after a failure of that node, nothing starts until `quorumdog service fenced`"
            hint = TABLE_HINT.format(node=name, agent=Path(agent.plan.argv[0]).name)
            yield OptionProblem(path, error, why, hint)
    if names := [name for name, x in agent.targets.items() if x.has_default_plug and not x.error]:
        yield OptionProblem(
            path,
            f"no `plug` is set for {', '.join(names)}, so the node name is used",
            "fencing fails unless the device knows each machine by that name",
            "verify it with `quorumdog fence test`, and set `plug` in the table of each node",
        )


def password_warning(config: Config, file: str) -> OptionProblem | None:
    """Warn if every user can read the configuration `file`, and it has a fence password."""
    names = {name for table in (config.cluster.fence_params or {}).values() for name in table}
    for word in (config.cluster.fence or ())[1:]:
        if word == "-p" or word.startswith("--"):
            names.add("password" if word == "-p" else word[2:].partition("=")[0])
    found = sorted(
        x for x in names if is_password(x) and not x.endswith(("script", "file", "path"))
    )
    try:
        is_public = bool(Path(file).stat().st_mode & stat.S_IROTH)
    except OSError:
        return None
    if not found or not is_public:
        return None
    return OptionProblem(
        ("cluster", "fence_params" if config.cluster.fence_params else "fence"),
        f"every user can read the fence agent's `{found[0]}` in this file",
        "it lets them power off the nodes",
        f"chmod o-r {file}, or use `password_script`",
    )

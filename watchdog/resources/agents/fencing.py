"""Runs the fence agent, which cuts another node off from shared storage.

Only exit code 0 means that the node is fenced. Parameters are passed as lines on standard input, as
the programs of the `fence-agents` package expect.
"""

import re
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from watchdog.masking import is_secret, secrets_in
from watchdog.plan.services import FencePlan
from watchdog.resources.agents import running
from watchdog.resources.agents.calls import ENVIRONMENT, AgentCall, AgentContext
from watchdog.resources.agents.results import AgentResult, describe_exit

_is_plain: Final = re.compile(r"[a-z0-9:][a-z0-9_.:-]*").fullmatch
"""Validates the target, which peers supply: it must not inject an input line or an option."""


async def fence(
    plan: FencePlan, target: str, context: AgentContext, run: running.Run = running.run
) -> AgentResult:
    address = context.addresses.get(target, "")
    if not _is_plain(target) or (address and not _is_plain(address)):
        return AgentResult(False, "failed", "its name or its address is invalid")
    argv = tuple(word.replace("{node}", target).replace("{address}", address) for word in plan.argv)
    own_params = plan.params.get(target, plan.params.get("", {}))
    params = {"action": "off", "nodename": target, **own_params}
    env = {
        **ENVIRONMENT,
        "QUORUMDOG_NODE": context.node,
        "QUORUMDOG_FENCE_NODE": target,
        "QUORUMDOG_FENCE_ADDRESS": address,
    }
    lines = "".join(f"{name}={value}\n" for name, value in params.items())
    exited = await run(AgentCall(argv, env, plan.timeout_ms, lines.encode()))
    ok = exited.code == 0 and not exited.error
    text = describe_exit(exited, _secrets(argv, params))
    return AgentResult(ok, "stopped" if ok else "failed", text, exited.took_ms)


def _secrets(argv: tuple[str, ...], params: dict[str, str]) -> Iterator[str]:
    yield from secrets_in(params)
    for word, following in pairwise((*argv, "")):
        option, _, value = word.partition("=")
        if option == "-p" or (option.startswith("-") and is_secret(option)):
            yield value or following

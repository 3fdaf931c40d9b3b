"""All targets by name. Their modules are imported only in the process that runs them."""

from collections.abc import Callable
from functools import cache
from importlib import import_module
from typing import Final, cast

from tests.fuzz.engine import Target

PLACES: Final = {
    "frames": "peers:frames",
    "codec": "peers:codec",
    "wills": "datagrams:exit_releases",
    "rounds": "datagrams:rounds",
    "unsealed": "datagrams:unsealed",
    "link-probes": "datagrams:link_probes",
    "requests": "control:requests",
    "replies": "control:replies",
    "http": "http:requests",
    "http-port": "http:port",
    "http-answers": "http:answers",
    "config": "config:config",
    "slots": "stored:slots_and_record",
    "keys": "stored:keys",
    "keys-opened": "stored:opened_keys",
    "ledger": "stored:ledger",
    "planned_work": "stored:planned_work",
    "history-pages": "histories:pages",
    "history-files": "histories:files",
    "packets": "processes:packets",
    "hook-output": "processes:hook_lines",
    "addresses": "kernel:addresses",
    "interfaces": "kernel:interfaces",
    "nft-answers": "kernel:nft_answers",
    "link-frames": "kernel:link_frames",
    "proc-files": "kernel:proc_files",
    "postgresql": "keeper:server_messages",
    "keeper-notes": "keeper:payloads",
    "postgresql-texts": "keeper:server_texts",
    "service-notes": "services:payloads",
    "meta-data": "services:agent_meta_data",
    "redis-replies": "redis:replies",
    "redis-config": "redis:lines",
    "agent-output": "services:agent_output",
    "mariadb-replies": "services:mariadb_replies",
    "echoes": "kernel:echoes",
}
"""By name: the module below tests.fuzz.targets, and the function that creates the target."""


@cache
def make(name: str) -> Target:
    """Return the target with this name; each process creates it once."""
    module, _, function = PLACES[name].partition(":")
    made = getattr(import_module(f"tests.fuzz.targets.{module}"), function)
    target = cast("Callable[[], Target]", made)()
    assert target.name == name, f"{PLACES[name]} makes {target.name}"
    return target

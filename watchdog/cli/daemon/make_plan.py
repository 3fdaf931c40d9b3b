"""Validates the configuration for `quorumdog run` and resolves it into the daemon's settings."""

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from watchdog.cli.common.configured import loaded_or_exit, refuse, warn
from watchdog.cli.members.stored import read_stored_state
from watchdog.cli.setup.privileges import scheduling_problem, vip_problem
from watchdog.config.errors import ConfigError, OptionProblem
from watchdog.config.load import LoadedConfig
from watchdog.config.local.addresses import find_node, machine_addresses
from watchdog.config.local.files import (
    check_warnings,
    hook_marks,
    hook_warnings,
    key_fingerprint,
    key_problems,
    key_warnings,
    pki_problems,
    socket_key,
)
from watchdog.config.local.membership import is_accepted, read_addresses, reconcile, version_of
from watchdog.config.plan import digest_of, resolve
from watchdog.config.postgresql import owner_of, postgresql_warnings
from watchdog.config.reloading import options_of
from watchdog.config.services.local import cgroup_problem, service_problems, service_warnings


def plan_or_exit(
    file: str,
    node: str | None,
    settings: Iterable[str] = (),
    *,
    accept_membership: bool = False,
    record: str | None = None,
) -> tuple[dict[str, Any], str | None]:
    """Return the validated configuration, and a warning if stored members override the file's.

    On errors, print them and exit with 2. Other warnings go to stderr. The caller must store the
    members' addresses (`membership.write_addresses`) once the data directory exists.
    """
    loaded = loaded_or_exit(file, settings)
    warn(loaded.warnings)
    try:
        name = local_node(loaded, node)
        _check_machine(loaded, name)
        warn(loaded.locate(problem) for problem in key_warnings(loaded.config, os.environ))
        warn(loaded.locate(problem) for problem in hook_warnings(loaded.config, name))
        warn(loaded.locate(problem) for problem in check_warnings(loaded.config, name))
        warn(loaded.locate(problem) for problem in postgresql_warnings(loaded.config, name))
        warn(loaded.locate(problem) for problem in service_warnings(loaded.config, name))
        plan = resolve(
            loaded, name, env=os.environ, accept_membership=accept_membership, record=record
        )
        plan["source"] = source_of(loaded, settings)
        fingerprint = key_fingerprint(loaded.config, os.environ)
        plan["node_process"]["authkey_fingerprint"] = fingerprint
        plan["node_process"]["hook_marks"] = hook_marks(loaded.config)
        if plan["postgresql"] is not None:
            plan["postgresql"]["uid"] = owner_of(plan["postgresql"]["data"])
        memory = read_stored_state(plan)  # the node process handles a damaged state file
        plan["node_process"]["stored_term"] = memory.term
        plan["node_process"]["stored_list"] = version_of(memory.listed)
        if is_accepted(plan, memory.members, memory.term, memory.listed):
            plan["node_process"]["accept_membership"] = True
        addresses = read_addresses(plan["data_dir"], plan["cluster_id"])
        return reconcile(plan, memory.members, addresses, memory.listed)
    except ConfigError as error:
        refuse(error)


def source_of(loaded: LoadedConfig, settings: Iterable[str]) -> dict[str, Any]:
    options = options_of(loaded.config)
    if (key := socket_key(loaded.config, os.environ)) is not None:
        options["ipc.authkey_file (contents)"] = {"digest": digest_of(key.hex())}
    file = str(Path(loaded.file).absolute())
    return {"file": file, "settings": list(settings), "options": options, "number": 0}


def local_node(loaded: LoadedConfig, wanted: str | None) -> str:
    """Return the name of the local node. Raises ConfigError if it is unknown."""
    config = loaded.config
    name, problem = find_node(config.nodes, wanted, machine_addresses(), config.cluster.listen)
    if name is None:
        assert problem is not None
        raise ConfigError([loaded.locate(problem)])
    if problem is not None:
        warn([loaded.locate(problem)])
    return name


def _check_machine(loaded: LoadedConfig, node: str) -> None:
    found = [loaded.locate(problem) for problem in _machine_problems(loaded, node)]
    if found:
        raise ConfigError(found)


def _machine_problems(loaded: LoadedConfig, node: str) -> Iterator[OptionProblem]:
    yield from key_problems(loaded.config, os.environ)
    yield from pki_problems(loaded.config)
    yield from service_problems(loaded.config, node)
    for problem in (
        scheduling_problem(loaded.config),
        vip_problem(loaded.config, node),
        cgroup_problem(loaded.config, node),
    ):
        if problem is not None:
            yield problem

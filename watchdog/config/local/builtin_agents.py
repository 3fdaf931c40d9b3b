"""Finds the unit of a built-in agent's server, and checks that the server could be started.

Findings are only warnings: a node whose server is broken must still start, and vote.
"""

import asyncio
import os
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from watchdog.config.errors import OptionProblem
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents import agent_files, calls, running, server_unit
from watchdog.resources.agents.agent import SYSTEMD
from watchdog.resources.agents.engines import ENGINES
from watchdog.resources.agents.server_process import account_of
from watchdog.resources.agents.systemd import ShownUnit

UNIT_DIRECTORIES: Final = [f"/{x}/systemd/system" for x in ("etc", "run", "usr/lib", "lib")]
IMPLIED_FILES: Final = ("/etc/my.cnf", "/etc/mysql/my.cnf")
"""The configuration files that a unit's server reads without an argument."""
OCF_PARAMETER_HINTS: Final = {
    "builtin:redis": {
        "client_bin": "remove it",
        "pidfile_name": "remove it",
        "socket_name": "remove it; if clients use that socket, set `unixsocket` in redis.conf",
        "tunnel_host": "remove it, and encrypt with `tls-replication` in redis.conf",
        "tunnel_port_map": "remove it, and encrypt with `tls-replication` in redis.conf",
        "wait_last_known_master": "remove it",
    },
    "builtin:mariadb": {
        "test_user": "rename it to `admin_user`",
        "test_passwd": "rename it to `admin_passwd`",
        "datadir": "move it into the server's configuration file",
        "log": "move it into the server's configuration file, as `log_error`",
        "additional_parameters": "move these options into the server's configuration file",
        **dict.fromkeys(
            ("node_list", "pid", "group", "test_table", "enable_creation"), "remove it"
        ),
    },
}
"""What to do with each parameter that only the OCF agent has."""


def default_unit(engine: str, params: Mapping[str, str]) -> str:
    """Return the distribution's unit; "" if there is none, or if it runs another `config`."""
    if not SYSTEMD.is_dir():
        return ""
    for name, words in _installed(ENGINES[engine].units):
        if params.get("config") in (None, *IMPLIED_FILES, *(x.rpartition("=")[2] for x in words)):
            return name
    return ""


def _installed(units: Sequence[str]) -> Iterator[tuple[str, Sequence[str]]]:
    """Yield each unit that can be started, with the words of its command.

    If systemd does not answer, its files do. Otherwise the server would be started beside its unit.
    """
    call = calls.systemctl("show", units[0], calls.META_DATA_MS, units[1:])
    shown = asyncio.run(running.run(call))
    if not (shown.code or shown.error):
        for unit in map(ShownUnit, shown.output.split("\n\n")):
            if unit.properties.get("LoadState") == "loaded":
                yield unit.name, unit.start_words
        return
    for name in units:
        file = next(filter(os.path.exists, (f"{x}/{name}" for x in UNIT_DIRECTORIES)), "")
        if command := server_unit.command_in([agent_files.text_of(file)]):
            yield name, command.split()


def builtin_warnings(plan: ServicePlan) -> Iterator[OptionProblem]:
    path = "service", plan.name, "agent"
    try:
        _check_launch(plan)
    except OSError as error:
        hint = "install and configure the server, or correct `params`; run this check as root"
        yield OptionProblem(path, f"[service.{plan.name}] cannot start", str(error), hint)
        return
    if SYSTEMD.is_dir() and not plan.unit:
        yield OptionProblem(
            path,
            f"[service.{plan.name}] has no systemd unit, so its server is started directly",
            "if a unit starts the same server, that accepts writes on any node",
            "set `unit` to the server's unit, and unmask that if it is masked",
        )


def _check_launch(plan: ServicePlan) -> None:
    # Only a configuration with a built-in agent needs the clients, which are slow to load.
    from watchdog.resources.services.drivers import client_of, driver_of  # noqa: PLC0415

    driver = driver_of(plan, client_of(plan, "/nonexistent"))
    assert driver is not None, "not a built-in agent"
    launch = driver.launch()
    if plan.unit:
        server_unit.with_options(asyncio.run(server_unit.own_command(plan.unit)), launch.options)
    else:
        account_of(launch)

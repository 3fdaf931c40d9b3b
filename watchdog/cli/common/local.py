"""Finds the local daemon's control socket and sends requests to it.

Only three configuration values are read, with `tomllib` alone: `status` must finish within 100 ms,
and must work even if the rest of the configuration file has errors.
"""

import os
import sys
import tomllib
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NoReturn, TypedDict, TypeVar

import click

from ipc import client
from ipc.client import RefusedError, UnreachableError
from ipc.key import clean
from watchdog.cli.common import clusters
from watchdog.config.text import decode
from watchdog.status import legacy
from watchdog.status.parse import normalize
from watchdog.status.reply import StatusReply

CONFIG_FILE: Final = "/etc/quorumdog/quorumdog.conf"
RUN_DIR: Final = "/run/quorumdog"
PORT: Final = 9000
CONFIG_HELP: Final = "The configuration file."
NODE_HELP: Final = "Fail unless the local daemon is this node."
SET_HELP: Final = "The overrides passed to `run`; only cluster.run_dir and cluster.port are used."
SOCKET_HELP: Final = "The control socket; by default derived from the configuration file."
DAEMON_PARAMS: Final = (
    click.Option(["--config"], default=CONFIG_FILE, show_default=True, help=CONFIG_HELP),
    click.Option(["--node"], metavar="NAME", help=NODE_HELP),
    click.Option(["--set", "settings"], multiple=True, metavar="KEY=VALUE", help=SET_HELP),
    click.Option(["--socket"], metavar="PATH", help=SOCKET_HELP),
)
"""The command-line options that select the local daemon."""
SUDO: Final = "only root and members of the [ipc] group have access: try `sudo quorumdog ...`"
T = TypeVar("T")
UNREACHABLE_CODE: Final = 3
REFUSED_CODE: Final = 1


@dataclass(frozen=True, slots=True)
class DaemonSocket:
    """A client for the local daemon's control socket that exits with a message on errors."""

    socket: Path
    key: str | None
    config: str
    node: str | None = None

    def ask(
        self,
        verb: str,
        fields: dict[str, object] | None = None,
        timeout_s: float = 5.0,
        typed: str = "",
    ) -> dict[str, Any]:
        """Send a request and return the reply body.

        Exit with 3 if the daemon is unreachable and with 1 if it refuses. `typed` is the command
        name to show in error messages, if it differs from `verb`.
        """
        return self._call_or_exit(
            typed or verb,
            lambda: client.call(self.socket, verb, fields, key=self.key, timeout_s=timeout_s),
        )

    def nodes(self) -> dict[str, Any]:
        """Return the node list as pgpool's clients get it; the answering node is first."""
        body = self._call_or_exit("nodes", lambda: client.nodes(self.socket, key=self.key))
        self._verify_node(_local_name(body))
        return body

    def command(self, verb: str, fields: dict[str, object], typed: str = "") -> str:
        """Send an operator command and return the reply's message; exit if it is refused."""
        return printable(self.ask_new(verb, fields, typed or verb).get("MESSAGE") or "done")

    def ask_new(
        self, verb: str, fields: dict[str, object], typed: str, timeout_s: float = 5.0
    ) -> dict[str, Any]:
        """Send a request and return the reply body; advise an upgrade if the daemon is too old."""
        try:
            return client.call(self.socket, verb, fields, key=self.key, timeout_s=timeout_s)
        except UnreachableError as error:
            self.fail_unreachable(error)
        except RefusedError as error:
            _fail_refused(typed, error)

    def history(self, fields: dict[str, object]) -> dict[str, Any]:
        """Fetch a page of each node's event history; exit if refused. Raises UnreachableError."""
        try:
            body = client.call(self.socket, "history", fields, key=self.key)
        except RefusedError as error:
            _fail_refused("history", error)
        self._verify_node(body.get("local"))
        return body

    def subscribe(self, name: str) -> client.Subscription:
        line = self._call_or_exit(name, lambda: client.subscribe(self.socket, name, key=self.key))
        local = _local_name(line.nodes)
        if self.node not in (None, local):
            line.close()
        self._verify_node(local)
        return line

    def resubscribe(self, name: str) -> client.Subscription:
        """Subscribe again after a disconnect. Raises UnreachableError or RefusedError."""
        return client.subscribe(self.socket, name, key=self.key)

    def _call_or_exit(self, what: str, request: Callable[[], T]) -> T:
        try:
            return request()
        except UnreachableError as error:
            self.fail_unreachable(error)
        except RefusedError as error:
            fail(REFUSED_CODE, f"{what} refused: {printable(error.message)}")

    def fail_unreachable(self, error: UnreachableError) -> NoReturn:
        fail(UNREACHABLE_CODE, str(error), *_advice(error, self.config))

    def _verify_node(self, local: object) -> None:
        if self.node is not None and local != self.node:
            text = f"the daemon at {self.socket} is {local}, not {self.node}"
            fail(UNREACHABLE_CODE, text, "select the other daemon with --config or --socket")

    def status(self) -> StatusReply:
        return normalize(self.raw_status())

    def raw_status(self) -> dict[str, Any]:
        """Return the unprocessed status reply; exit if the daemon is not the node in --node."""
        body = self.ask("status")
        self._verify_node(body.get("local"))
        return body


def _local_name(nodes: Mapping[str, Any]) -> object:
    return nodes["WatchdogNodes"][0]["NodeName"]


def find(
    config: str, node: str | None, settings: tuple[str, ...], socket: str | None
) -> DaemonSocket:
    """Locate the daemon from the command-line options, or exit with 3 if that is impossible.

    The configuration file need not be readable if `socket` is given, or if the default socket is
    accessible. This lets members of the [ipc] group work although the file belongs to root.
    """
    for setting in settings:
        _parse_setting(setting)
    if socket is not None and not os.access(config, os.R_OK):
        return DaemonSocket(Path(socket), None, config, node)
    tables = {} if _is_unreadable(config) else _read(config)
    ipc = _table(tables, "ipc")
    path = Path(socket) if socket else socket_in(tables, config, settings)
    if not tables and not os.access(path, os.R_OK | os.W_OK):
        tables = _read(config)
    return DaemonSocket(path, _key(ipc.get("authkey_file")), config, node)


class DaemonOptions(TypedDict):
    """The values of the command-line options that select the local daemon."""

    config: str
    node: str | None
    settings: tuple[str, ...]
    socket: str | None


def socket_in(tables: dict[str, Any], config: str, settings: tuple[str, ...]) -> Path:
    """Return the control socket path. `tables` is the parsed configuration, or empty if unread."""
    overrides, cluster = dict(map(_parse_setting, settings)), _table(tables, "cluster")
    file = Path(config)
    run_dir = _choose(
        "run_dir", overrides, cluster, RUN_DIR if tables else clusters.run_dir_of(file)
    )
    port = _choose("port", overrides, cluster, PORT if tables else clusters.port_in(str(run_dir)))
    return Path(str(run_dir)) / f".s.PGPOOLWD_CMD.{port}"


def _parse_setting(setting: str) -> tuple[str, str]:
    key, equals, value = (part.strip() for part in setting.partition("="))
    if not equals or "." not in key:
        raise click.UsageError(f"--set {setting}: write TABLE.KEY=VALUE, such as cluster.port=9001")
    return key, value


def _is_unreadable(config: str) -> bool:
    try:
        Path(config).stat()
    except OSError as error:
        return isinstance(error, PermissionError)
    return not os.access(config, os.R_OK)


def _choose(
    name: str, overrides: dict[str, str], cluster: dict[str, Any], default: object
) -> object:
    """Return a [cluster] option from --set, else the environment, the file or `default`."""
    variable = os.environ.get(f"QUORUMDOG__CLUSTER__{name.upper()}")
    return overrides.get(f"cluster.{name}") or variable or cluster.get(name, default)


def fail(code: int, what: str, *advice: str) -> NoReturn:
    click.echo(f"quorumdog: {what}", err=True)
    for line in advice:
        click.echo(f"  {line}", err=True)
    sys.exit(code)


def fail_too_old(feature: str) -> NoReturn:
    advice = "upgrade and restart the nodes one at a time, standbys first"
    fail(REFUSED_CODE, f"the daemon is an earlier version without {feature}", advice)


def _fail_refused(command: str, error: RefusedError) -> NoReturn:
    if legacy.is_unknown_request(error.message):
        fail_too_old(command)
    fail(REFUSED_CODE, f"{command} refused: {printable(error.message)}")


def printable(text: object) -> str:
    """Replace terminal control characters with `?`, because the text may come from another host."""
    text = str(text)
    if text.isprintable():
        return text
    return "".join(letter if letter.isprintable() else "?" for letter in text)


def _read(config: str) -> dict[str, Any]:
    try:
        return tomllib.loads(_text(Path(config)))
    except OSError as error:
        what = f"cannot read {config}: {error.strerror}"
        advice = "specify the file with --config, or the socket with --socket"
        fail(UNREACHABLE_CODE, what, SUDO if isinstance(error, PermissionError) else advice)
    except (ValueError, RecursionError) as error:
        fail(UNREACHABLE_CODE, f"{config}: {error}", f"see `quorumdog check --config {config}`")


def _text(file: Path) -> str:
    try:
        return file.read_text(encoding="utf-8-sig")
    except UnicodeDecodeError:
        return decode(file.read_bytes())


def _table(tables: dict[str, Any], name: str) -> dict[str, Any]:
    table = tables.get(name, {})
    return table if isinstance(table, dict) else {}


def _key(path: object) -> str | None:
    if not isinstance(path, str) or not path:
        return None
    try:
        return clean(Path(path).read_bytes()).decode()
    except (OSError, ValueError) as error:
        fail(UNREACHABLE_CODE, f"cannot read the key {path} of [ipc]: {error}", "try as root")


def _advice(error: UnreachableError, config: str) -> tuple[str, ...]:
    if isinstance(error.__cause__, PermissionError):
        return (SUDO,)
    unit = clusters.unit_of(Path(config))
    if isinstance(error.__cause__, TimeoutError):
        return (
            f"the daemon is running but does not respond: see its log (`journalctl -u {unit}`)",
        )
    return (
        f"is it running? `systemctl status {unit}`, or in the foreground:",
        f"`quorumdog run --config {config}`",
    )

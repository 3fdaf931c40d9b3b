"""How fast verbs such as `status` find the daemon on this machine and send requests to it.

They read only three values of the configuration, with `tomllib` alone: `status` must answer within
100 ms, and also if other parts of the file have faults, which only `check` reports.
"""

import os
import sys
import tomllib
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NoReturn, TypeVar

import click

from ipc import client
from ipc.client import RefusedError, UnreachableError
from ipc.key import clean
from watchdog.cli.common import clusters
from watchdog.config.text import decode
from watchdog.status import legacy

CONFIG_FILE: Final = "/etc/quorumdog/quorumdog.conf"
RUN_DIR: Final = "/run/quorumdog"
PORT: Final = 9000
CONFIG_HELP: Final = "The cluster's file."
NODE_HELP: Final = "The node that is expected to answer."
SET_HELP: Final = "As given to `run`; cluster.run_dir and cluster.port matter here."
SOCKET_HELP: Final = "The control socket, instead of the one that follows from the file."
SUDO: Final = "it is for root and the group of [ipc] group: try `sudo quorumdog ...`"
T = TypeVar("T")
UNREACHABLE_CODE: Final = 3
REFUSED_CODE: Final = 1


@dataclass(frozen=True, slots=True)
class DaemonSocket:
    """The control socket of the daemon, and the key that it needs, if any."""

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
        """Return the body of the reply; on an error print it and end the program (3; 1 if refused).

        `typed` is the name of the verb for the user, if it is another one.
        """
        return self._or_end(
            typed or verb,
            lambda: client.call(self.socket, verb, fields, key=self.key, timeout_s=timeout_s),
        )

    def nodes(self) -> dict[str, Any]:
        """Return the node list as pgpool's clients get it; the answering node is first."""
        body = self._or_end("nodes", lambda: client.nodes(self.socket, key=self.key))
        self._expect(_first(body))
        return body

    def order(self, verb: str, fields: dict[str, object], typed: str = "") -> str:
        """Order planned work and return the answer; ends the program if it is refused.

        `typed` is the name of the verb for the user, if it is another one.
        """
        return printable(self.ask_new(verb, fields, typed or verb).get("MESSAGE") or "done")

    def ask_new(
        self, verb: str, fields: dict[str, object], typed: str, timeout_s: float = 5.0
    ) -> dict[str, Any]:
        """As `ask`, for a verb that a daemon of an earlier version does not know."""
        try:
            return client.call(self.socket, verb, fields, key=self.key, timeout_s=timeout_s)
        except UnreachableError as error:
            self.give_up(error)
        except RefusedError as error:
            if legacy.is_unknown_request(error.message):
                advice = "restart it, one node after the other, standbys first"
                fail(REFUSED_CODE, f"the daemon is of an earlier version: no {typed}", advice)
            fail(REFUSED_CODE, f"{typed} refused: {printable(error.message)}")

    def history(self, fields: dict[str, object]) -> dict[str, Any]:
        """Return pages of the nodes' histories; ends the program if the daemon keeps none.

        Raises UnreachableError.
        """
        try:
            body = client.call(self.socket, "history", fields, key=self.key)
        except RefusedError as error:
            if legacy.is_unknown_request(error.message):
                advice = "restart it, one node after the other, standbys first"
                fail(REFUSED_CODE, "the daemon is of an earlier version: no history", advice)
            fail(REFUSED_CODE, f"history refused: {printable(error.message)}")
        self._expect(body.get("local"))
        return body

    def subscribe(self, name: str) -> client.Subscription:
        """Return a registered connection, on which the daemon reports every change."""
        line = self._or_end(name, lambda: client.subscribe(self.socket, name, key=self.key))
        local = _first(line.nodes)
        if self.node not in (None, local):
            line.close()
        self._expect(local)
        return line

    def resubscribe(self, name: str) -> client.Subscription:
        """Connect again after a connection broke. Raises UnreachableError, RefusedError."""
        return client.subscribe(self.socket, name, key=self.key)

    def _or_end(self, what: str, question: Callable[[], T]) -> T:
        try:
            return question()
        except UnreachableError as error:
            self.give_up(error)
        except RefusedError as error:
            fail(REFUSED_CODE, f"{what} refused: {printable(error.message)}")

    def give_up(self, error: UnreachableError) -> NoReturn:
        """Print why the daemon does not answer, and end the program (3)."""
        fail(UNREACHABLE_CODE, str(error), *_advice(error, self.config))

    def _expect(self, local: object) -> None:
        if self.node is not None and local != self.node:
            text = f"the daemon at {self.socket} is {local}, not {self.node}"
            fail(UNREACHABLE_CODE, text, "say where the other one is with --config or --socket")

    def status(self) -> dict[str, Any]:
        """Return the reply to `status`; ends the program if another node than --node answers."""
        body = self.ask("status")
        self._expect(body.get("local"))
        return body


def _first(nodes: Mapping[str, Any]) -> object:
    """Return the name of the node that answers, which is first in the list."""
    return nodes["WatchdogNodes"][0]["NodeName"]


def find(
    config: str, node: str | None, settings: tuple[str, ...], socket: str | None
) -> DaemonSocket:
    """Return the daemon for these options; ends the program (3) if the file cannot be read.

    The file is not needed if a socket is given. It is also not needed if only the socket is
    accessible, as for members of the [ipc] group: the file belongs to root.
    """
    for setting in settings:
        _given(setting)
    if socket is not None and not os.access(config, os.R_OK):
        return DaemonSocket(Path(socket), None, config, node)
    tables = {} if _is_for_others(config) else _read(config)
    ipc = _table(tables, "ipc")
    path = Path(socket) if socket else socket_in(tables, config, settings)
    if not tables and not os.access(path, os.R_OK | os.W_OK):
        tables = _read(config)
    return DaemonSocket(path, _key(ipc.get("authkey_file")), config, node)


def socket_in(tables: dict[str, Any], config: str, settings: tuple[str, ...]) -> Path:
    """Return the control socket for the tables of a file; they are empty if it was not read."""
    given, cluster = dict(map(_given, settings)), _table(tables, "cluster")
    file = Path(config)
    run_dir = _choose("run_dir", given, cluster, RUN_DIR if tables else clusters.run_dir_of(file))
    port = _choose("port", given, cluster, PORT if tables else clusters.port_in(str(run_dir)))
    return Path(str(run_dir)) / f".s.PGPOOLWD_CMD.{port}"


def _given(setting: str) -> tuple[str, str]:
    """Return key and value of one `--set`; ends the program if it has no such form."""
    key, equals, value = (part.strip() for part in setting.partition("="))
    if not equals or "." not in key:
        raise click.UsageError(f"--set {setting}: write TABLE.KEY=VALUE, such as cluster.port=9001")
    return key, value


def _is_for_others(config: str) -> bool:
    """True if the file may exist, but this user cannot read it."""
    try:
        Path(config).stat()
    except OSError as error:
        return isinstance(error, PermissionError)
    return not os.access(config, os.R_OK)


def _choose(name: str, given: dict[str, str], cluster: dict[str, Any], default: object) -> object:
    """Return the value of a flag, the environment, the file, or the default, in this order."""
    variable = os.environ.get(f"QUORUMDOG__CLUSTER__{name.upper()}")
    return given.get(f"cluster.{name}") or variable or cluster.get(name, default)


def fail(code: int, what: str, *advice: str) -> NoReturn:
    """Print what is wrong and what to do to stderr, and exit with `code`."""
    click.echo(f"quorumdog: {what}", err=True)
    for line in advice:
        click.echo(f"  {line}", err=True)
    sys.exit(code)


def printable(text: object) -> str:
    """Replace characters that control the terminal: texts may come from other machines."""
    text = str(text)
    if text.isprintable():
        return text
    return "".join(letter if letter.isprintable() else "?" for letter in text)


def _read(config: str) -> dict[str, Any]:
    try:
        return tomllib.loads(_text(Path(config)))
    except OSError as error:
        what = f"cannot read {config}: {error.strerror}"
        advice = "say which file with --config, or which socket with --socket"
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
        return (f"it is there but does not answer: see its log (`journalctl -u {unit}`)",)
    return (
        f"is it running? `systemctl status {unit}`, or in the foreground:",
        f"`quorumdog run --config {config}`",
    )

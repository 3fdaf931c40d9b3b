"""`quorumdog key`: generate, rotate, retire and save the cluster's authentication key.

`rotate` and `retire` only start the operation and poll it; the daemons finish it even after Ctrl-C.

`save` writes the active key to `authkey_file`, which the daemon cannot write. If that file was
deleted or changed, the key is read through /proc from a memfd of the daemon's main process, which
only root and that process's user may do. The control socket is not used, because health checks
could open or even replace it.
"""

import contextlib
import json
import os
import secrets
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, Unpack

import click

from ipc import client
from watchdog import authkey
from watchdog.cli.common import clusters
from watchdog.cli.common.arguments import DAEMON_PARAMS, FILE_HELP, SET_HELP, Duration, HintingGroup
from watchdog.cli.common.configured import loaded_or_exit, refuse
from watchdog.cli.common.local import (
    REFUSED_CODE,
    DaemonOptions,
    DaemonSocket,
    fail,
    fail_too_old,
    find,
    printable,
)
from watchdog.cli.setup.stored_key import LocalKeys, keys_from, keys_of
from watchdog.config import CONFIG_FILE, KEY_FILE
from watchdog.config.errors import ConfigError
from watchdog.config.load import LoadedConfig
from watchdog.config.local.files import CREDENTIAL, CREDENTIALS_ENV, key_in, key_problems
from watchdog.guardian import directories
from watchdog.status.reply import KeyStatus
from watchdog.system import file_checks, private_file
from watchdog.wire import keyring

MEMFD: Final = "/memfd:authkey (deleted)"
PID_SIZE_MAX: Final = 32


def startup_key(data_dir: str) -> bytes | None:
    """Return the cluster key that the running daemon read from `authkey_file` when it started.

    The daemon is identified by its `data_dir`. Return None if it is not running, or if this user
    cannot read the key from it.
    """
    if not directories.is_running(data_dir):
        return None
    lock = Path(data_dir, directories.GUARDIAN_LOCK)
    try:
        process = Path("/proc", str(int(private_file.read(lock, PID_SIZE_MAX))))
        if not _is_trusted(process):
            return None
        links = _descriptors(process)
        if str(lock.resolve()) not in links or MEMFD not in links:
            return None
        with links[MEMFD].open("rb") as memory:
            return memory.read(authkey.SIZE_MAX) or None
    except (OSError, ValueError):
        return None


def _is_trusted(process: Path) -> bool:
    """Return whether `process`, a directory in /proc, belongs to root or to the current user.

    Its PID was read from a lock file, which another user could have forged.
    """
    lines = (process / "status").read_bytes().splitlines()
    uids = {int(uid) for line in lines if line.startswith(b"Uid:") for uid in line.split()[1:]}
    return bool(uids) and uids <= {0, os.geteuid()}


def _descriptors(process: Path) -> dict[str, Path]:
    """Map the name of each file that `process` has open to its link in /proc."""
    links = {}
    for link in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            links[str(link.readlink())] = link
    return links


@click.command()
@click.argument("file", required=False)
@click.option("--config", default=CONFIG_FILE, show_default=True, help=FILE_HELP)
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE", help=SET_HELP)
def save(*, file: str | None, config: str, settings: tuple[str, ...]) -> None:
    """Write the active key to authkey_file, after `key rotate`.

    Run this as root on every node. The daemon need not be running or restarted. With FILE, the key
    is written to that new file instead, for a new machine or a secret store.

    If authkey_file was deleted, damaged or replaced, the key is taken from the running daemon. A
    different valid key in that file is kept beside it, with the suffix `.replaced`.

    Exit code: 0 done, 1 refused, 2 the configuration has errors, 3 the configuration is unreadable.
    """
    loaded = loaded_or_exit(config, settings)
    configured = loaded.config.cluster.authkey_file
    if configured.startswith(CREDENTIAL) and not (file and os.environ.get(CREDENTIALS_ENV)):
        fail(
            REFUSED_CODE,
            f"authkey_file is {configured}, and only systemd knows the file behind it",
            "name the file of LoadCredential=: quorumdog key save --set cluster.authkey_file=PATH",
        )
    keys = _keys(loaded)
    fingerprint = authkey.fingerprint(keys.used)
    daemon = find(config, None, settings, None)
    _verify_daemon_key(daemon, fingerprint)
    target = Path(file or configured)
    is_configured = os.path.realpath(target) == os.path.realpath(configured)
    if not is_configured and os.path.lexists(target):
        fail(REFUSED_CODE, f"{target} exists already", "name a new FILE")
    present = key_in(str(target))
    if is_configured and keys.used == present:
        click.echo(f"{target} has the key in use already ({fingerprint})")
    else:
        if present and _is_foreign(present, keys, loaded):
            _write(backup := _backup_path(target), present)
            click.echo(f"kept the other key, {authkey.fingerprint(present)}, in {backup}")
        _write(target, keys.used)
        click.echo(f"wrote the key {fingerprint} to {target}")
    if keys.is_waiting:
        click.echo("A rotation is still pending: run this again when the new key is in use.")
    if is_configured:
        _refuse_key_problems(loaded)
        # This only clears a warning or an alarm. A stopped daemon reads the file when it starts.
        with contextlib.suppress(client.UnreachableError, client.RefusedError):
            client.call(daemon.socket, "key_saved", {"fingerprint": fingerprint}, key=daemon.key)


def _verify_daemon_key(daemon: DaemonSocket, fingerprint: str) -> None:
    status = daemon.try_status()
    key = status["key"] if status else None
    if key and key["used"] != fingerprint:
        fail(
            REFUSED_CODE,
            f"the daemon uses the key {key['used']}, but the stored key is {fingerprint}",
            "if it was started with another data_dir or authkey_file, pass that with --set",
            f"otherwise {authkey.FETCH}",
        )


def _refuse_key_problems(loaded: LoadedConfig) -> None:
    if problems := list(key_problems(loaded.config, os.environ)):
        refuse(ConfigError([loaded.locate(problem) for problem in problems]))


def _backup_path(target: Path) -> Path:
    """Return the first of TARGET.replaced, TARGET.replaced.1, ... that does not exist."""
    backup, number = Path(f"{target}.replaced"), 0
    while os.path.lexists(backup):
        number += 1
        backup = Path(f"{target}.replaced.{number}")
    return backup


def _is_foreign(secret: bytes, keys: LocalKeys, loaded: LoadedConfig) -> bool:
    """Return whether `secret`, found in the key file, is unrelated to the key that this node uses.

    Such a key may belong to another cluster, so it is backed up before the file is overwritten.
    """
    try:
        return keys_from(secret, loaded.config).used != keys.used
    except (OSError, keyring.KeyringError, keyring.RetiredKeyError):
        return False


def _keys(loaded: LoadedConfig) -> LocalKeys:
    cluster = loaded.config.cluster
    secret = startup_key(cluster.data_dir)
    if secret is None:
        _refuse_key_problems(loaded)
    try:
        return keys_from(secret, loaded.config) if secret else keys_of(loaded.config)
    except PermissionError as error:
        fail(REFUSED_CODE, f"cannot read {error.filename}: {error.strerror}", "run this as root")
    except (OSError, keyring.KeyringError) as error:
        stored = Path(cluster.data_dir, keyring.FILE_NAME)
        fail(REFUSED_CODE, f"cannot read {stored}: {error}", authkey.FETCH)
    except keyring.RetiredKeyError:
        fail(REFUSED_CODE, f"the authkey {cluster.authkey_file} was retired", authkey.RECOVER)


def _write(target: Path, key: bytes) -> None:
    try:
        private_file.replace(target.resolve(), key)
    except OSError as error:
        first = "run this as root" if isinstance(error, PermissionError) else "check its directory"
        advice = file_checks.remedy(error, f"{first}, or name another FILE")
        fail(REFUSED_CODE, f"{target} cannot be written: {error.strerror}", advice)


POLL_S: Final = 0.05
PKI: Final = """\
This cluster has `pki`: the key protects only its datagrams, and the certificates stay valid.
To lock out their holder, replace the CA ("Renewing certificates" in docs/operations.md)."""
NEXT: Final = """\
The old key is still accepted. Next:
  quorumdog key retire    on one node: revokes the old key
  quorumdog key save      on every node: writes the new key to authkey_file"""


OPTIONS: Final = (
    click.Option(
        ["--timeout"],
        type=Duration(hours_max=24),
        default="10s",
        show_default=True,
        metavar="TIME",
        help="How long to wait for the other nodes.",
    ),
    click.Option(["--json", "as_json"], is_flag=True, help="Print `key` of `status --json`."),
    *DAEMON_PARAMS,
)


@click.command(params=[*OPTIONS])
def rotate(*, timeout: float, as_json: bool, **where: Unpack[DaemonOptions]) -> None:
    """Rotate the key of the running cluster. The VIPs do not move.

    This node generates the key and sends it to the others over TLS. All members switch to it once
    every member has stored it. While a member is unreachable or too old to support it, the rotation
    waits, and it resumes automatically. The old key is accepted until `quorumdog key retire`.

    Exit code: 0 all members use the new key, 1 refused or still waiting, 3 the daemon is
    unreachable.
    """
    daemon = _require_rotation_support(find(**where))
    click.echo(daemon.command("key_rotate", {}, "key rotate"), err=as_json)
    key = _poll(daemon, timeout, _is_rotated)
    _finish(key, is_done=_is_rotated(key), as_json=as_json)
    click.echo(f"All members use the new key {key['used']}.\n{NEXT}", err=as_json)


@click.command(params=[*OPTIONS])
@click.option("--force", is_flag=True, help="Proceed even if members may be locked out.")
def retire(*, force: bool, timeout: float, as_json: bool, **where: Unpack[DaemonOptions]) -> None:
    """Revoke the old key on all nodes, after `key rotate`.

    If that may lock out members, the command lists them and changes nothing. --force revokes the
    key anyway, and completes a rotation that is waiting for those members.

    Exit code: 0 done, 1 refused or still waiting, 3 the daemon is unreachable.
    """
    daemon = _require_rotation_support(find(**where))
    answer = daemon.ask("key_retire", {"force": force}, typed="key retire")
    click.echo(printable(answer["MESSAGE"]), err=as_json)
    if locked_out := answer.get("locked_out", []):
        names = ", ".join(locked_out)
        click.echo(
            f"May be locked out: {names}. For a node that stays out,\n{authkey.FETCH}.", err=as_json
        )

    def is_done(key: KeyStatus) -> bool:
        return set(key["waiting_for"]) <= set(locked_out)

    key = _poll(daemon, timeout, is_done)
    _finish(key | {"locked_out": locked_out}, is_done=is_done(key), as_json=as_json)
    click.echo(f"The key in use is {key['used']}.", err=as_json)
    if key["unsaved"]:
        click.echo(f"Next: `quorumdog key save` on {', '.join(key['unsaved'])}.", err=as_json)


def _require_rotation_support(daemon: DaemonSocket) -> DaemonSocket:
    if daemon.status()["key"] is None:
        fail_too_old("key rotation")
    return daemon


def _is_rotated(key: KeyStatus) -> bool:
    return not key["new"] and not key["waiting_for"]


def _poll(
    daemon: DaemonSocket, timeout_s: float, is_done: Callable[[KeyStatus], bool]
) -> KeyStatus:
    """Poll the `key` section of the status until `is_done` or the timeout, and return it."""
    end_s = time.monotonic() + timeout_s
    while True:
        key = daemon.status()["key"] or fail(REFUSED_CODE, "the daemon no longer reports its keys")
        if is_done(key) or time.monotonic() >= end_s:
            return key
        time.sleep(POLL_S)


def _finish(key: KeyStatus, *, is_done: bool, as_json: bool) -> None:
    """Print the result of a key rotation step, and exit with 1 if some nodes have not done it."""
    if as_json:
        click.echo(json.dumps(key, indent=2))
    if key["pki"]:
        click.echo(PKI, err=as_json)
    if is_done:
        return
    waiting = key["waiting_for"] or {"this node": f"has not stored its keys yet. {key['fault']}"}
    fail(
        REFUSED_CODE,
        f"the rotation waits for {', '.join(waiting)}",
        *(printable(f"{name} {why}") for name, why in waiting.items()),
        "It resumes automatically; `quorumdog status` shows its progress.",
        *(["To proceed without them: `quorumdog key retire --force`."] if key["new"] else []),
    )


KEY_SIZE: Final = 32


@click.group(cls=HintingGroup)
def command() -> None:
    """Generate or rotate the cluster's authentication key."""


@command.command()
@click.argument("file", required=False)
@click.option("--config", hidden=True)  # set by --cluster
def gen(*, file: str | None, config: str | None) -> None:
    """Write 32 random bytes to FILE (default /etc/quorumdog/authkey), with mode 0600.

    Copy it to every node. An existing file is never overwritten. With --cluster, the default is
    that cluster's authkey_file.
    """
    if file is None:
        file = _configured_key_file(config) if config else KEY_FILE
    write_key(Path(file))
    click.echo(f"wrote {file}; copy it to every node, with mode 0600, over a secure channel")


def _configured_key_file(config: str) -> str:
    found = clusters.read(Path(config))
    file = found.option("cluster", "authkey_file")
    if file is None and not found.problem:
        return KEY_FILE
    if not (isinstance(file, str) and file.startswith("/")):
        problem = found.problem or f"authkey_file in {config} is not an absolute path"
        fail(REFUSED_CODE, problem, "name the key file: quorumdog key gen FILE")
    return file


command.add_command(rotate)
command.add_command(retire)
command.add_command(save)


def write_key(file: Path) -> None:
    """Write a new random key to `file`. Exit with 1 if it exists or cannot be written."""
    if file.is_dir():
        fail(REFUSED_CODE, f"{file} is a directory", f"name the file in it: {file / 'authkey'}")
    try:
        private_file.create(file, secrets.token_bytes(KEY_SIZE))
    except FileExistsError:
        fail(
            REFUSED_CODE,
            f"{file} exists already, and a new key would lock this node out of its cluster",
            "for a new key in a running cluster: `quorumdog key rotate`",
            "to start over, first move the file away on every node",
        )
    except OSError as error:
        advice = file_checks.remedy(error, _advice(file))
        fail(REFUSED_CODE, f"{file} cannot be written: {error.strerror}", advice)


def _advice(file: Path) -> str:
    if not file.parent.is_dir():
        return f"create the directory first: mkdir -p {file.parent}"
    return "run this as root, or name another FILE"

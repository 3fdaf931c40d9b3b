"""`quorumdog key save`: write the active key to `authkey_file`, which the daemon cannot write."""

import contextlib
import os
from pathlib import Path

import click

from ipc import client
from watchdog.cli.common.configured import FILE_HELP, SET_HELP, loaded_or_exit, refuse
from watchdog.cli.common.local import CONFIG_FILE, REFUSED_CODE, DaemonSocket, fail, find
from watchdog.cli.keys.running_key import startup_key
from watchdog.cli.keys.stored_key import LocalKeys, keys_from, keys_of
from watchdog.config.errors import ConfigError
from watchdog.config.load import LoadedConfig
from watchdog.config.local.files import CREDENTIAL, CREDENTIALS_ENV, key_in, key_problems
from watchdog.status.parse import normalize
from watchdog.system import file_errors, private_file
from watchdog.wire import authkey, keyring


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
    try:
        key = normalize(client.call(daemon.socket, "status", key=daemon.key))["key"]
    except (client.UnreachableError, client.RefusedError):
        return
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
    """Return whether `secret` is unrelated to this node's keys, so it may be another cluster's."""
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
        advice = file_errors.remedy(error, f"{first}, or name another FILE")
        fail(REFUSED_CODE, f"{target} cannot be written: {error.strerror}", advice)

"""The `quorumdog key` group, and `key gen`, which writes a new random key file."""

import os
import secrets
from pathlib import Path
from typing import Final

import click

from watchdog.cli.common.hints import HintingGroup
from watchdog.cli.common.local import fail
from watchdog.cli.keys.rotation import retire, rotate
from watchdog.cli.keys.save import save
from watchdog.system import file_errors

KEY_FILE: Final = "/etc/quorumdog/authkey"
KEY_SIZE: Final = 32
FAILED_CODE: Final = 1


@click.group(cls=HintingGroup)
def command() -> None:
    """Generate or rotate the cluster's authentication key."""


@command.command()
@click.argument("file", default=KEY_FILE)
def gen(*, file: str) -> None:
    """Write 32 random bytes to FILE (default /etc/quorumdog/authkey), with mode 0600.

    Copy it to every node. An existing file is never overwritten.
    """
    write_key(Path(file))
    click.echo(f"wrote {file}; copy it to every node, with mode 0600, over a secure channel")


command.add_command(rotate)
command.add_command(retire)
command.add_command(save)


def write_key(file: Path) -> None:
    """Write a new random key to `file`. Exit with 1 if it exists or cannot be written."""
    if file.is_dir():
        fail(FAILED_CODE, f"{file} is a directory", f"name the file in it: {file / 'authkey'}")
    try:
        handle = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    except FileExistsError:
        fail(
            FAILED_CODE,
            f"{file} exists already, and a new key would lock this node out of its cluster",
            "for a new key in a running cluster: `quorumdog key rotate`",
            "to start over, first move the file away on every node",
        )
    except OSError as error:
        fail(FAILED_CODE, f"{file} cannot be written: {error.strerror}", _advice(file))
    try:
        with os.fdopen(handle, "wb") as opened:
            opened.write(secrets.token_bytes(KEY_SIZE))
            opened.flush()
            os.fsync(opened.fileno())
    except OSError as error:
        file.unlink()  # an incomplete key is useless
        advice = file_errors.remedy(error, "name another FILE")
        fail(FAILED_CODE, f"{file} cannot be written: {error.strerror}", advice)


def _advice(file: Path) -> str:
    if not file.parent.is_dir():
        return f"create the directory first: mkdir -p {file.parent}"
    return "run this as root, or name another FILE"

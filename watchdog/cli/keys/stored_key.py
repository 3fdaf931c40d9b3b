"""Finds the key that this node uses, from `authkey_file` and the rotated keys in `data_dir`.

The daemon is not asked, because no key may pass the control socket: checks can open it too.
"""

import os
from pathlib import Path
from typing import NamedTuple

from watchdog.config import derived
from watchdog.config.local.files import key_file
from watchdog.config.schema import Config
from watchdog.system import private_file
from watchdog.wire import authkey, keyring


class LocalKeys(NamedTuple):
    """The key in `authkey_file`, and the key that the daemon uses with that file."""

    configured: bytes
    used: bytes
    is_waiting: bool = False
    """There is a newer key, which is not in use yet."""


def keys_of(config: Config) -> LocalKeys:
    """Read both files. Raises OSError, KeyringError, RetiredKeyError.

    Call it only if `key_problems` has found nothing.
    """
    cluster = config.cluster
    secret = authkey.of(Path(key_file(cluster.authkey_file, os.environ)).read_bytes())
    try:
        data = private_file.read(Path(cluster.data_dir, keyring.FILE_NAME), keyring.SIZE_MAX)
    except FileNotFoundError:
        return LocalKeys(secret, secret)
    cluster_id = derived.cluster_id(cluster.name)
    ring = keyring.unpack_ring(data, keyring.key_of(secret, cluster_id), cluster_id)
    if ring is None:
        return LocalKeys(secret, secret)
    return LocalKeys(secret, ring.used.secret, ring.new is not None)

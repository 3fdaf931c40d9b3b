"""Which key a node uses at start-up."""

import asyncio
from pathlib import Path

import pytest

from tests.integration.plans import CLUSTER_ID, changed, plan_for
from watchdog.core.key_rotation import Key, KeyRing
from watchdog.shell.handlers.keys import KeyStore
from watchdog.shell.transport.identity import IdentityError, Secret
from watchdog.wire.keyring import key_of

OLD, NEW, OTHER = (key_of(bytes([n]) * 32, bytes.fromhex(CLUSTER_ID)) for n in range(3))
DONE = KeyRing(NEW, retired=(OLD,))


def started(folder: Path, key: Key) -> KeyStore:
    """The store of a daemon whose key file has `key`."""
    plan = changed(plan_for("alpha", ["alpha"], 9000), data_dir=str(folder))
    return KeyStore(plan, Secret(key.secret))


def test_a_restored_key_file_never_brings_the_old_key_back(tmp_path: Path) -> None:
    """A manually installed key does replace the stored ones."""
    assert asyncio.run(started(tmp_path, OLD).save(DONE))
    assert started(tmp_path, OLD).ring == DONE
    assert asyncio.run(started(tmp_path, NEW).save(DONE))
    with pytest.raises(IdentityError, match="was retired; run `quorumdog key save`"):
        started(tmp_path, OLD)
    assert started(tmp_path, OTHER).ring == KeyRing(OTHER)


def test_a_damaged_key_ring_is_reported_and_the_key_file_is_used(tmp_path: Path) -> None:
    """After `key save` that is the right key."""
    (tmp_path / "keys").write_bytes(b"x" * 100)
    store = started(tmp_path, NEW)
    assert store.ring == KeyRing(NEW)
    assert store.damage == f"{tmp_path}/keys: the checksum does not match"

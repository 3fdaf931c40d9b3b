"""Stores this node's rotated keys in a file that the first key rotation creates.

The daemon cannot write `authkey_file`, so it keeps newer keys in the data directory. They override
an older key in `authkey_file`. However, a key in `authkey_file` that is not among the stored keys
must have been put there manually, and then only that key is used. A thread does the slow work of
writing and fingerprinting.
"""

import asyncio
import secrets
import threading
from concurrent.futures import Future
from pathlib import Path

from watchdog import authkey
from watchdog.core.key_rotation import Key, KeyRing
from watchdog.plan.model import Plan
from watchdog.shell.transport.identity import IdentityError, Secret
from watchdog.system import private_file
from watchdog.wire import keyring


class KeyStore:
    """Stores this node's current and former keys, and rejects a configured key that is retired."""

    def __init__(self, plan: Plan, configured: Secret) -> None:
        self.path = Path(plan.node.data_dir, keyring.FILE_NAME)
        self.cluster_id = plan.node.cluster_id
        self.configured = keyring.key_of(configured.reveal(), self.cluster_id)
        """The key that was in `authkey_file` when the daemon started."""
        self.damage = ""
        """The error from reading the key ring file; cleared by the next successful write."""
        self.error = ""
        """The error from the last write, or "" if it succeeded."""
        self.ring = self._load(plan.node.authkey_file) or KeyRing(self.configured)
        """The key ring as last written to disk."""
        self._fingerprints: dict[bytes, str] = {}
        if plan.node.authkey_fingerprint:  # computing it again would delay every start
            self._fingerprints[self.configured.mark] = plan.node.authkey_fingerprint
        self._add_fingerprints(self.ring)

    def fingerprint(self, key: Key | None) -> str | None:
        return None if key is None else self._fingerprints[key.mark]

    async def save(self, ring: KeyRing) -> bool:
        """Write `ring` durably and return whether that succeeded. Calls must not overlap."""
        done: Future[str] = Future()
        done.set_running_or_notify_cancel()
        # Not asyncio's executor: process exit would then block on a hung disk.
        writer = threading.Thread(target=self._write, args=(ring, done), name="keys", daemon=True)
        try:
            writer.start()
        except RuntimeError as error:  # a task or memory limit must not crash the node
            done.set_result(f"{self.path}: {error}")
        self.error = await asyncio.wrap_future(done)
        if not self.error:
            self.ring, self.damage = ring, ""
        return not self.error

    def _write(self, ring: KeyRing, done: Future[str]) -> None:
        random = secrets.token_bytes(keyring.RANDOM_SIZE)
        content = keyring.pack_ring(ring, self.configured, self.cluster_id, random)
        try:
            private_file.replace(self.path, content)
        except OSError as error:
            done.set_result(f"{self.path}: {error.strerror}")
        else:
            self._add_fingerprints(ring)
            done.set_result("")

    def _add_fingerprints(self, ring: KeyRing) -> None:
        for key in ring.accepted:
            if key.mark not in self._fingerprints:
                self._fingerprints[key.mark] = authkey.fingerprint(key.secret)

    def _load(self, key_file: str) -> KeyRing | None:
        try:
            data = private_file.read(self.path, keyring.SIZE_MAX)
            return keyring.unpack_ring(data, self.configured, self.cluster_id)
        except FileNotFoundError:
            return None
        except OSError as error:
            self.damage = f"{self.path}: {error.strerror}"
        except keyring.KeyringError as error:
            self.damage = f"{self.path}: {error}"
        except keyring.RetiredKeyError:
            raise IdentityError(f"the authkey {key_file} was retired; {authkey.RECOVER}") from None
        return None

"""The keys of this node on disk. The file does not exist before the first rotation.

The daemon may not write `authkey_file`, so newer keys are kept in the data directory, and they win
over an older key in that file. A key that the stored ones do not know is a change by hand, and is
used alone. Writing and fingerprints take time, so a thread does both.
"""

import asyncio
import secrets
import threading
from concurrent.futures import Future
from pathlib import Path

from watchdog.core.key_rotation import Key, KeyRing
from watchdog.plan.model import Plan
from watchdog.shell.transport.identity import IdentityError
from watchdog.shell.transport.secret import Secret
from watchdog.system import private_file
from watchdog.wire import authkey, keyring


class KeyStore:
    """Reads the file when it is created. Raises IdentityError if the node must not start."""

    def __init__(self, plan: Plan, configured: Secret) -> None:
        self.path = Path(plan.node.data_dir, keyring.FILE_NAME)
        self.cluster_id = plan.node.cluster_id
        self.configured = keyring.key_of(configured.reveal(), self.cluster_id)
        """The key that `authkey_file` had at the start of the daemon."""
        self.damage = ""
        """Why the file could not be read, until it is written again."""
        self.fault = ""
        """Why the last write has failed."""
        self.ring = self._load(plan.node.authkey_file) or KeyRing(self.configured)
        """The keys that are durable."""
        self._fingerprints: dict[bytes, str] = {}
        if plan.node.authkey_fingerprint:  # computing it again would delay every start
            self._fingerprints[self.configured.mark] = plan.node.authkey_fingerprint
        self._add_fingerprints(self.ring)

    def fingerprint(self, key: Key | None) -> str | None:
        """The fingerprint of an accepted key."""
        return None if key is None else self._fingerprints[key.mark]

    async def save(self, ring: KeyRing) -> bool:
        """Make `ring` durable. False if that has failed. Only one call may run at a time."""
        done: Future[str] = Future()
        done.set_running_or_notify_cancel()
        # Not asyncio's executor: the end of the process would wait for a disk that hangs.
        writer = threading.Thread(target=self._write, args=(ring, done), name="keys", daemon=True)
        try:
            writer.start()
        except RuntimeError as error:  # a limit of tasks or memory must not end the election
            done.set_result(f"{self.path}: {error}")
        self.fault = await asyncio.wrap_future(done)
        if not self.fault:
            self.ring, self.damage = ring, ""
        return not self.fault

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
            raise IdentityError(f"the authkey {key_file} was retired; {authkey.FETCH}") from None
        return None

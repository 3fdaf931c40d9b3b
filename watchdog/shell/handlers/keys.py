"""Carries out the rotation of the cluster's shared key (authkey).

Each stage of a rotation is first stored on disk, then applied, and only then announced to the
peers. The keys protect TLS, UDP, and the message that gives up the lease after a crash. A peer
proves on its existing connection that it has a new key, so connections are not reopened. When a key
is retired, every connection without such a proof is closed. Key messages never reach the election
core, so `run --record` never records them.

`KeyStore` stores this node's rotated keys in a file that the first key rotation creates. The daemon
cannot write `authkey_file`, so it keeps newer keys in the data directory. They override an older
key in `authkey_file`. However, a key in `authkey_file` that is not among the stored keys must have
been put there manually, and then only that key is used. A thread does the slow work of writing and
fingerprinting.
"""

import asyncio
import hmac
import secrets
import threading
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, assert_never
from weakref import WeakKeyDictionary

from ipc.messages import KeyCommand, Reply, bad, ok
from watchdog import authkey
from watchdog.core import key_rotation
from watchdog.core.key_rotation import Key, KeyRing
from watchdog.core.messages import Hello, KeyOffer, KeyState, Message
from watchdog.core.status import CoreStatus
from watchdog.log.writer import LogWriter
from watchdog.plan.model import Plan
from watchdog.shell.transport import identity
from watchdog.shell.transport.connection import CloseReason, Connection
from watchdog.shell.transport.identity import IdentityError, Secret
from watchdog.shell.transport.link import PeerLink
from watchdog.shell.transport.peers import Peers
from watchdog.shell.transport.refusals import RefusalKind
from watchdog.shell.views import status as key_view
from watchdog.status.reply import KeyStatus
from watchdog.system import private_file
from watchdog.wire import keyring
from watchdog.wire.fields import TEXT_SIZE_MAX
from watchdog.wire.seal import KEY_SIZE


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


RETRY_S: Final = 1.0
"""Interval for retrying a failed write and for rechecking a pending rotation."""


@dataclass(slots=True)
class _Exchange:
    """The key rotation messages sent and received on one peer connection."""

    rotates: bool = False
    state: KeyState | None = None
    offer: KeyOffer | None = None
    sent_state: KeyState | None = None
    sent_key: Key | None = None


class KeyHandler:
    """Drives key rotation on this node. Call `apply` before opening the ports, then `run`."""

    def __init__(
        self,
        store: KeyStore,
        peers: Peers,
        send: Callable[[str, Message], None],
        rekey: Callable[[tuple[Secret, ...]], None],
        core: Callable[[], CoreStatus],
        log: LogWriter,
    ) -> None:
        """Store the collaborators.

        `rekey` installs new keys for UDP messages, and `core` returns the election state.
        """
        self._store = store
        self._peers = peers
        self._send = send
        self._rekey = rekey
        self._core = core
        self._log = log
        self._exchanges: WeakKeyDictionary[Connection, _Exchange] = WeakKeyDictionary()
        self._applied: tuple[Key, ...] = (store.configured,)
        self._saved = store.configured.number
        """Identifies the key that is in `authkey_file`."""
        self.on_saved: Callable[[int], None] = lambda _: None
        """Called with the key's 64-bit ID after `quorumdog key save` has written the key file."""
        self._seen_in_use: bytes | None = None
        self._awaited: list[str] = []
        self._wake = asyncio.Event()
        self._changing = asyncio.Lock()

    # --- for the daemon

    def apply(self) -> None:
        before, self._applied = self._applied, self._store.ring.accepted
        if before == self._applied:
            return
        keys = tuple(Secret(key.secret) for key in self._applied)
        self._rekey(keys)
        if self._peers.identity.is_from_files:
            return
        self._peers.identity = identity.rekeyed(self._peers.identity, keys, self._store.cluster_id)
        if not set(before) <= set(self._applied):
            self._close_unproven()

    async def run(self) -> None:
        await self._begin()
        while True:
            self._wake.clear()
            async with self._changing:
                ring = key_rotation.advanced(self._store.ring, self._members(), self._seen_in_use)
                if ring != self._store.ring or self._store.error:
                    await self._change(ring)
            self._announce()
            try:
                async with asyncio.timeout(RETRY_S if ring.new or self._store.error else None):
                    await self._wake.wait()
            except TimeoutError:
                self._log_waiting()

    def received(self, connection: Connection, message: Hello | KeyState | KeyOffer | None) -> None:
        """Record a peer's key rotation message; None signals a completed TLS handshake."""
        exchange = self._exchange(connection)
        match message:
            case None:
                new = self._store.ring.new
                if new and self._is_signed(connection, new):
                    self._seen_in_use = new.mark
            case Hello():
                exchange.rotates = message.rotates
                if exchange.sent_state or not exchange.rotates:
                    return
            case KeyState():
                exchange.state = message
            case KeyOffer():
                exchange.offer = message
            case _:
                assert_never(message)
        self._wake.set()

    def file_has(self, number: int) -> None:
        """Record that `authkey_file` now contains the key whose 64-bit ID is `number`."""
        self._saved = number
        self._wake.set()

    def status(self, node: str) -> KeyStatus:
        return key_view.key_status(
            self._store.ring,
            self._members(),
            self._store.fingerprint,
            unsaved=[] if self._saved == self._store.ring.used.number else [node],
            fault=self._store.error or self._store.damage,
            pki=self._peers.identity.is_from_files,
        )

    async def command(self, verb: KeyCommand, uid: int) -> Reply:
        """Execute an operator's `key rotate`, `key retire` or `key save` request."""
        self._log.info("command_received", command=f"key {verb.action}", uid=uid)
        await self._changing.acquire()
        # If the client times out, the write continues and must still take effect.
        return await asyncio.shield(self._command(verb))

    # --- commands

    async def _command(self, verb: KeyCommand) -> Reply:
        try:
            match verb.action:
                case "rotate":
                    return await self._rotate()
                case "retire":
                    return await self._retire(force=verb.force)
                case "saved":
                    return self._note_saved(verb.fingerprint)
                case never:
                    assert_never(never)
        finally:
            self._changing.release()

    async def _rotate(self) -> Reply:
        ring, has_quorum = self._store.ring, self._core()["quorum"]["ok"]
        if why := key_rotation.against_rotating(ring, self._members(), has_quorum=has_quorum):
            return bad(why)
        if ring.new:
            return ok({"MESSAGE": "a rotation is already in progress"})
        new = keyring.key_of(secrets.token_bytes(KEY_SIZE), self._store.cluster_id)
        return await self._store_and_reply(replace(ring, new=new), "made a new key")

    async def _retire(self, *, force: bool) -> Reply:
        ring, core = self._store.ring, self._core()
        if len(ring.accepted) == 1:
            return ok({"MESSAGE": "this node accepts no old key, so nothing has changed"})
        out = key_rotation.locked_out(ring, self._members())
        weights = {row["name"]: row["weight"] for row in core["nodes"]}
        need, coordinator = core["quorum"]["need"], core["coordinator"]
        if why := key_rotation.against_retiring(out, weights, need, coordinator, force=force):
            return bad(why)
        text = f"retired the key {self._store.fingerprint(ring.old or ring.used)}"
        return await self._store_and_reply(key_rotation.retired(ring), text, locked_out=list(out))

    def _note_saved(self, fingerprint: str) -> Reply:
        used = self._store.ring.used
        if fingerprint != self._store.fingerprint(used):
            return bad(f"this node uses the key {self._store.fingerprint(used)}")
        self.file_has(used.number)
        self.on_saved(used.number)
        return ok({"MESSAGE": "authkey_file has the key in use"})

    async def _store_and_reply(self, ring: KeyRing, text: str, **more: object) -> Reply:
        is_stored = await self._change(ring)
        self._wake.set()
        if is_stored:
            return ok({"MESSAGE": text, **more})
        return bad(f"cannot write {self._store.error}; repair that, and try again")

    # --- stages

    async def _begin(self) -> None:
        store = self._store
        if store.damage:
            self._log.warning("keys_unreadable", why=store.damage)
        if store.ring.retired:
            # `authkey_file` may now hold a newer key. Rewrite the key ring so that older keys
            # cannot decrypt it.
            async with self._changing:
                await self._change(store.ring)

    async def _change(self, ring: KeyRing) -> bool:
        store = self._store
        before, error = store.ring, store.error
        if not await store.save(ring):
            if store.error != error:
                self._log.warning("keys_not_stored", why=store.error)
            return False
        if ring.new and ring.new != before.new:
            self._log.info("key_accepted", fingerprint=store.fingerprint(ring.new))
        if ring.used != before.used:
            self._log.info("key_in_use", fingerprint=store.fingerprint(ring.used))
        if ring.retired != before.retired:
            self._log.info("key_retired", fingerprint=store.fingerprint(ring.retired[-1]))
        self.apply()
        self._awaited = []
        self._wake.set()
        return True

    def _log_waiting(self) -> None:
        waiting = key_rotation.waiting_for(self._store.ring, self._members())
        if waiting and list(waiting) != self._awaited:
            self._log.warning("key_rotation_waits", why=key_rotation.listed(waiting))
        self._awaited = list(waiting)

    # --- peers

    def _announce(self) -> None:
        """Send each peer this node's key rotation state and any new key that the peer lacks."""
        ring, state = self._store.ring, self._state()
        for link in self._peers.links():
            if link.current is None or not link.current.has_sent_hello:
                continue
            exchange = self._exchange(link.current)
            if exchange.rotates and exchange.sent_state != state:
                exchange.sent_state = state
                self._send(link.name, state)
            key = key_rotation.offer_for(ring, exchange.state)
            if key and key != exchange.sent_key:
                exchange.sent_key = key
                self._send(link.name, KeyOffer(ring.used.mark, key.secret))

    def _state(self) -> KeyState:
        store, public_key = self._store, self._peers.identity.public_key
        ring = store.ring
        return KeyState(
            used=ring.used.mark,
            new=ring.new.mark if ring.new else None,
            old=ring.old.mark if ring.old else None,
            retired=ring.retired[-1].mark if ring.retired else None,
            proofs=tuple(keyring.proof(key, store.cluster_id, public_key) for key in ring.accepted),
            saved=self._saved == ring.used.number,
            fault=store.error[-TEXT_SIZE_MAX:],
        )

    def _members(self) -> list[key_rotation.PeerKeys]:
        return [self._member(link) for link in self._peers.links()]

    def _member(self, link: PeerLink) -> key_rotation.PeerKeys:
        if link.current is None:
            return key_rotation.PeerKeys(link.name, absence=f"is not reachable ({link.error})")
        exchange, ring = self._exchange(link.current), self._store.ring
        if exchange.state is None:
            why = "has not answered yet" if exchange.rotates else key_rotation.EARLIER
            return key_rotation.PeerKeys(link.name, absence=why)
        offer = None
        if exchange.offer and exchange.offer.after == ring.used.mark:
            offer = keyring.key_of(exchange.offer.key, self._store.cluster_id)
        # With a single key no decision needs the proofs, and `status` calls this often.
        proven = self._proven(link.current) if ring.new or ring.old else frozenset()
        return key_rotation.PeerKeys(link.name, exchange.state, proven=proven, offer=offer)

    def _proven(self, connection: Connection) -> frozenset[bytes]:
        """Return the IDs of the cluster keys that we accept and the peer has proved it has."""
        state = self._exchange(connection).state
        if state is None:
            return frozenset()
        public_key = identity.public_key_in(connection.certificate)
        return frozenset(
            key.mark
            for key in self._store.ring.accepted
            for proof_sent in state.proofs
            if hmac.compare_digest(
                proof_sent, keyring.proof(key, self._store.cluster_id, public_key)
            )
        )

    def _is_signed(self, connection: Connection, key: Key) -> bool:
        return identity.is_signed(
            connection.certificate, Secret(key.secret), self._store.cluster_id
        )

    def _close_unproven(self) -> None:
        used = self._store.ring.used
        for connection in self._peers.connections():
            if not connection.certificate:
                connection.close(CloseReason("the keys changed during the handshake"))
            elif not self._proven(connection) and not self._is_signed(connection, used):
                connection.close(CloseReason("its authkey was retired", RefusalKind.WRONG_KEY))

    def _exchange(self, connection: Connection) -> _Exchange:
        return self._exchanges.setdefault(connection, _Exchange())

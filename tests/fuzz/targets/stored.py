"""Fuzzes stored data: node state, the guardian's ledger, maintenance commands and keys."""

import hashlib
import os
import zlib
from random import Random
from typing import Final

import msgpack

from tests.fuzz.engine import PAST, REFUSED, VALID, Target
from tests.fuzz.mutate import Mutator, damaged, noise, pick
from tests.fuzz.packs import POOL, sample
from tests.wire.samples import CLUSTER_ID, DRAIN, RECORD, RECORD_WITH_LIST, TERM
from watchdog.core.key_rotation import KeyRing
from watchdog.guardian.ledger import LedgerError, LedgerFile
from watchdog.guardian.rules.actions import LedgerRecord
from watchdog.system import libc, slot_format
from watchdog.system.slot_file import SlotFile
from watchdog.system.slot_format import SlotDamage
from watchdog.wire import keyring
from watchdog.wire.record import (
    MaintenanceRecordError,
    RecordError,
    pack_record,
    pack_work,
    unpack_commands,
    unpack_record,
)

NAME: Final = "alpha"


def _slot(seq: int, payload: bytes, *, owner: bytes = CLUSTER_ID, name: str = NAME) -> bytes:
    """Return a slot with a valid checksum and any content."""
    head = slot_format._HEAD.pack(slot_format._MAGIC, 1, len(name), len(payload), seq, owner)
    body = head + name.encode() + payload
    return body + hashlib.sha256(body).digest()


def _file(rng: Random, first: bytes, second: bytes) -> bytes:
    """Return a file with two slots, sometimes damaged."""
    data = first.ljust(slot_format.SLOT_SIZE, b"\0") + second
    chance = rng.random()
    if chance < 0.6:
        return data
    if chance < 0.8:
        return (
            damaged(first, rng)[: slot_format.SLOT_SIZE].ljust(slot_format.SLOT_SIZE, b"\0")
            + second
        )
    if chance < 0.9:
        return data[: int(rng.random() * len(data))]
    return damaged(data, rng)


def _whole(data: bytes) -> bytes:
    """Return the file for an input; missing bytes at the end are zeros."""
    return data.ljust(slot_format.FILE_SIZE, b"\0")


def slots_and_record() -> Target:
    """The state of the node: a slot may have a valid checksum, but invalid content."""
    mutate = Mutator(
        [sample(pack_record(one)) for one in (RECORD, RECORD_WITH_LIST)],
        [part for part in POOL if len(part) < 600],
    )
    genuine = [_slot(seq, pack_record(RECORD)) for seq in (1, 7, 8)]
    genuine += [b"", _slot(8, b""), _slot(7, pack_record(RECORD), owner=bytes(32))]
    genuine += [_slot(9, pack_record(RECORD), name="beta")]

    def make(rng: Random) -> bytes:
        if rng.random() < 0.02:
            return noise(rng, 600)
        made = _slot(pick((0, 1, 7, 8, 2**64 - 1), rng), mutate(rng)[:2000])
        pair = (made, pick(genuine, rng))
        return _file(rng, *(pair if rng.random() < 0.5 else pair[::-1]))

    return Target("slots", make, _judge_slots, past_min=40, valid_min=10, weigh=_weigh_slots)


def _judge_slots(data: bytes) -> int:
    loaded = slot_format.choose(_whole(data), CLUSTER_ID, NAME)
    assert loaded.next_slot in {0, 1}
    assert (loaded.fault is None) == (not loaded.detail), "a fault without words, or words without"
    if loaded.payload is None:
        assert loaded.fault is not None, "nothing there, and nothing said about it"
        return REFUSED
    assert loaded.fault in {None, SlotDamage.DAMAGED}, "a record of somebody else"
    try:
        record = unpack_record(loaded.payload)
    except RecordError:
        return PAST
    assert unpack_record(pack_record(record)) == record, "what was read is not what is written"
    return VALID


def _weigh_slots(data: bytes) -> object:
    payload = slot_format.choose(_whole(data), CLUSTER_ID, NAME).payload
    return payload and unpack_record(payload)


def planned_work() -> Target:
    """Fuzz stored operator commands, as a later version or a bug may have written them."""
    ended = DRAIN._replace(for_ms=0, age_ms=0, by="", reason="")
    whole = pack_work((DRAIN, ended), TERM)
    mutate = Mutator([sample(whole)], [part for part in POOL if len(part) < 600])

    def make(rng: Random) -> bytes:
        data = zlib.compress(damaged(whole, rng) if rng.random() < 0.2 else mutate(rng)[:3000])
        return damaged(data, rng) if rng.random() < 0.1 else data

    def judge(data: bytes) -> int:
        try:
            found = unpack_commands(data, TERM)
        except MaintenanceRecordError:
            return REFUSED
        assert all(work.age_ms >= 0 for work in found), "an order from the future"
        return VALID

    return Target("planned_work", make, judge, past_min=1, valid_min=1)


def keys() -> Target:
    """The file of keys, mostly with a valid checksum: the daemon's user can write one."""
    first, second, third = (keyring.key_of(bytes([n]) * 32, CLUSTER_ID) for n in range(3))
    ring = KeyRing(third, retired=(first, second))
    bodies = [
        keyring.pack_ring(ring, key, CLUSTER_ID, bytes(keyring.RANDOM_SIZE))[:-32]
        for key in (first, second, third)
    ]

    def make(rng: Random) -> bytes:
        body = pick(bodies, rng) if rng.random() < 0.1 else damaged(pick(bodies, rng), rng)
        return body if rng.random() < 0.1 else body + hashlib.sha256(body).digest()

    def judge(data: bytes) -> int:
        try:
            found = keyring.unpack_ring(data, second, CLUSTER_ID)
        except keyring.KeyringError:
            return REFUSED
        except keyring.RetiredKeyError:
            return PAST
        assert found in (None, ring), "keys that were never stored"
        return VALID if found else PAST

    return Target("keys", make, judge, past_min=10, valid_min=2)


def opened_keys() -> Target:
    """Fuzz the decrypted content of the key file, as a later version may have written it."""
    whole = msgpack.packb([b"u" * 32, None, b"o" * 32, [b"r" * 32, b"s" * 40]])
    mutate = Mutator([sample(whole)], [part for part in POOL if len(part) < 600])

    def make(rng: Random) -> bytes:
        return damaged(whole, rng) if rng.random() < 0.2 else mutate(rng)[:3000]

    def judge(data: bytes) -> int:
        try:
            ring = keyring.read_ring(data, CLUSTER_ID)
        except keyring.KeyringError:
            return REFUSED
        assert len(ring.accepted) <= 2, "three keys at once"
        return VALID

    return Target("keys-opened", make, judge, past_min=1, valid_min=1)


def ledger() -> Target:
    """With any ledger content, the guardian must start or report why it cannot."""
    fd = libc.memfd_create("ledger", libc.MFD_CLOEXEC)
    records = [bytes(7) + bytes((epoch, dirty)) for epoch in (0, 1, 255) for dirty in (0, 1, 2)]
    records += [b"", b"x", bytes(8), bytes(10), b"\xff" * 9, bytes(300)]
    genuine = [_slot(seq, record) for seq in (1, 2, 7, 8) for record in records]
    genuine += [b"", _slot(7, records[0], owner=bytes(32)), _slot(7, records[0], name="beta")]

    def make(rng: Random) -> bytes:
        return _file(rng, pick(genuine, rng), pick(genuine, rng))

    def judge(data: bytes) -> int:
        os.ftruncate(fd, 0)
        os.pwrite(fd, data if data[-1:] == b"\1" else _whole(data), 0)
        file = LedgerFile("/nowhere", CLUSTER_ID, NAME)
        file._file = SlotFile(fd, CLUSTER_ID, NAME)
        try:
            found, note = file.load()
        except LedgerError:
            return REFUSED
        assert isinstance(found, LedgerRecord)
        assert note == "" or found.dirty, "damage, and no hook is pending"
        return VALID if not note else PAST

    return Target("ledger", make, judge, past_min=40, valid_min=5)

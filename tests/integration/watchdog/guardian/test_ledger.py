"""The guardian's ledger on a real disk: saved records are found, and damage is noticed.

The stored VIP list: root removes what it lists, so only the guardian's own file counts.
"""

from pathlib import Path

import pytest

from tests.integration.namespaces import private_network
from tests.support import readable
from watchdog.guardian import directories, ledger
from watchdog.guardian.ledger import (
    FILE,
    SERVER,
    LedgerError,
    LedgerFile,
    LedgerWriter,
    read_server,
)
from watchdog.guardian.network.vip import VipSet
from watchdog.guardian.rules.actions import LedgerRecord, LedgerSaved
from watchdog.plan.model import VipPlan
from watchdog.system import slot_format

CLUSTER = b"c" * 32


def load(folder: Path, node: str = "alpha") -> tuple[LedgerRecord, str]:
    """Read the record on disk."""
    return LedgerFile(str(folder), CLUSTER, node).load()


def test_a_new_directory_has_a_clean_ledger(tmp_path: Path) -> None:
    assert load(tmp_path) == (LedgerRecord(0, False), "")


def test_a_saved_record_is_found(tmp_path: Path) -> None:
    """The last record counts, in whichever slot it is."""
    file = LedgerFile(str(tmp_path), CLUSTER, "alpha")
    file.load()
    for epoch in range(1, 6):
        file.save(LedgerRecord(epoch, dirty=epoch % 2 == 0))
        assert load(tmp_path) == (LedgerRecord(epoch, dirty=epoch % 2 == 0), "")


def test_a_damaged_ledger_yields_the_older_epoch_and_a_pending_hook(tmp_path: Path) -> None:
    """The newest record may be lost. The next save repairs the file."""
    file = LedgerFile(str(tmp_path), CLUSTER, "alpha")
    file.load()
    file.save(LedgerRecord(7, dirty=False))
    path = tmp_path / FILE
    raw = bytearray(path.read_bytes())
    raw[slot_format.offset(1) + 60] ^= 1
    path.write_bytes(raw)
    found, note = load(tmp_path)
    assert found == LedgerRecord(7, dirty=True)
    assert "damaged" in note
    file = LedgerFile(str(tmp_path), CLUSTER, "alpha")
    file.load()
    file.save(LedgerRecord(8, dirty=False))
    assert load(tmp_path) == (LedgerRecord(8, False), "")


def test_a_foreign_ledger_is_refused_with_its_owner(tmp_path: Path) -> None:
    """Two nodes with one directory would use each other's epochs."""
    file = LedgerFile(str(tmp_path), CLUSTER, "beta")
    file.load()
    file.save(LedgerRecord(1, dirty=False))
    with pytest.raises(LedgerError, match="node beta"):
        load(tmp_path)


def test_a_ledger_of_another_version_is_refused_by_name(tmp_path: Path) -> None:
    """Its record is longer.

    Reading only a part could lose an epoch or a hook that still has to run.
    """
    LedgerFile(str(tmp_path), CLUSTER, "alpha").load()
    slot = slot_format.encode(1, bytes(10), CLUSTER, "alpha")
    (tmp_path / FILE).write_bytes(slot + bytes(slot_format.SLOT_SIZE))
    with pytest.raises(LedgerError, match=r"10 bytes, not 9: another version"):
        load(tmp_path)


def test_everything_but_a_regular_file_is_refused(tmp_path: Path) -> None:
    """For example a directory, or a link to any other file."""
    (tmp_path / FILE).mkdir()
    with pytest.raises(LedgerError, match="cannot use"):
        load(tmp_path)
    (tmp_path / FILE).rmdir()
    (tmp_path / FILE).symlink_to("/etc/passwd")
    with pytest.raises(LedgerError, match="cannot use"):
        load(tmp_path)


def test_after_a_failed_save_both_slots_are_written(tmp_path: Path) -> None:
    """After a failed sync the kernel may have dropped the data."""
    file = LedgerFile(str(tmp_path), CLUSTER, "alpha")
    file.load()
    file.save(LedgerRecord(1, dirty=False))
    import os

    os.close(file._file.descriptor())
    with pytest.raises(OSError, match="Bad file descriptor"):
        file.save(LedgerRecord(2, dirty=False))
    file.save(LedgerRecord(3, dirty=True))
    raw = (tmp_path / FILE).read_bytes()
    assert raw.count((3).to_bytes(8, "big") + b"\x01") == 2


# --- the thread that saves


def answer(saver: LedgerWriter) -> LedgerSaved:
    """Wait for the answer and take it."""
    got: list[LedgerSaved] = []
    assert readable(5, saver.fd)
    saver.read_reply(got.append)
    return got[0]


def test_a_save_is_answered_and_durable(tmp_path: Path) -> None:
    """The loop does not wait for the disk."""
    file = LedgerFile(str(tmp_path), b"c" * 32, "alpha")
    file.load()
    saver = LedgerWriter(file, "normal")
    saver.save(LedgerRecord(2**60, dirty=True))
    assert answer(saver) == LedgerSaved(True, "")
    found, _ = LedgerFile(str(tmp_path), b"c" * 32, "alpha").load()
    assert found == LedgerRecord(2**60, dirty=True)


def test_a_failed_save_has_a_reason_and_the_next_may_succeed(tmp_path: Path) -> None:
    """A disk error must not stop the thread."""
    file = LedgerFile(str(tmp_path / "there"), b"c" * 32, "alpha")
    saver = LedgerWriter(file, "normal")
    saver.save(LedgerRecord(1, dirty=False))
    failed = answer(saver)
    assert not failed.ok
    assert FILE in failed.why
    (tmp_path / "there").mkdir()
    saver.save(LedgerRecord(1, dirty=False))
    assert answer(saver).ok


def test_the_server_to_kill_is_stored_beside_the_record(tmp_path: Path) -> None:
    """The format of the record stays, and the clean-up can read this file without the other one."""
    file = LedgerFile(str(tmp_path), CLUSTER, "alpha")
    assert file.load() == (LedgerRecord(0, False), "")
    file.save(LedgerRecord(3, False, "boot\t70"))
    assert load(tmp_path) == (LedgerRecord(3, False, "boot\t70"), "")
    assert read_server(str(tmp_path / SERVER)) == "boot\t70"
    file.save(LedgerRecord(3, False))
    assert load(tmp_path) == (LedgerRecord(3, False), "")


@pytest.mark.parametrize("server", ["", "boot\t70"])
def test_services_are_stored_beside_the_server(tmp_path, server):
    file = LedgerFile(str(tmp_path), CLUSTER, "alpha")
    file.load()
    file.save(LedgerRecord(3, False, server, has_services=True))
    assert load(tmp_path) == (LedgerRecord(3, False, server, has_services=True), "")


def test_services_that_release_0_2_0_stored_as_its_server_are_recognized(tmp_path):
    (tmp_path / SERVER).touch(0o600)
    (tmp_path / SERVER).write_bytes(b"quorumdog-services-0123456789ab".ljust(1024, b"\0"))
    assert load(tmp_path) == (LedgerRecord(0, False, "", has_services=True), "")


def test_a_change_of_only_the_server_leaves_the_synced_file_alone(tmp_path: Path) -> None:
    """A promotion registers its server under the lease, and must not wait for another sync."""
    file = LedgerFile(str(tmp_path), CLUSTER, "alpha")
    file.load()
    file.save(LedgerRecord(7, dirty=False))
    before = (tmp_path / FILE).read_bytes()
    file.save(LedgerRecord(7, dirty=False, server="server"))
    assert (tmp_path / FILE).read_bytes() == before
    assert load(tmp_path) == (LedgerRecord(7, dirty=False, server="server"), "")


def test_a_blank_ledger_is_initialized_so_that_the_first_epoch_needs_one_sync(
    tmp_path: Path,
) -> None:
    def writes() -> int:
        return slot_format.choose((tmp_path / FILE).read_bytes(), CLUSTER, "alpha").seq

    file = LedgerFile(str(tmp_path), CLUSTER, "alpha")
    file.load()
    file.initialize()
    before = writes()
    file.save(LedgerRecord(7, dirty=False))
    assert writes() == before + 1
    file = LedgerFile(str(tmp_path), CLUSTER, "alpha")
    file.load()
    file.initialize()
    assert load(tmp_path) == (LedgerRecord(7, dirty=False), "")


def test_a_tentative_epoch_keeps_its_mark_in_a_record_that_older_releases_can_read(
    tmp_path: Path,
) -> None:
    file = LedgerFile(str(tmp_path), CLUSTER, "alpha")
    file.load()
    record = LedgerRecord(7, dirty=False, is_tentative=True)
    file.save(record)
    assert load(tmp_path) == (record, "")
    payload = slot_format.choose((tmp_path / FILE).read_bytes(), CLUSTER, "alpha").payload
    assert payload == (7).to_bytes(8) + b"\x02"


VIPS = tuple(VipPlan(f"v{last}", f"10.8.0.{last}", 32, 4, "lo") for last in (1, 2, 3))


@pytest.mark.parametrize(
    ("old", "new", "mode"),
    [
        ('"boot": "', '"boot": "earlier', 0o600),
        ("10.8.0.1", "any", 0o600),
        ("]]}", "", 0o600),
        ("", "", 0o666),
    ],
)
def test_an_untrusted_vip_file_is_ignored(tmp_path: Path, old: str, new: str, mode: int) -> None:
    """It is of an earlier boot, damaged, or open to other users."""
    assert ledger.write_vips(str(tmp_path), VIPS) == ""
    assert ledger.read_vips(str(tmp_path)) == VIPS
    file = tmp_path / ledger.VIPS_FILE
    file.write_text(file.read_text().replace(old, new))
    file.chmod(mode)
    assert ledger.read_vips(str(tmp_path)) is None


@pytest.mark.needs("network_namespaces")
def test_a_former_vip_stays_if_a_node_or_another_cluster_has_it_now() -> None:
    """The list may be days old."""
    with private_network(), directories.reserve_vips(VIPS[:1])[0]:
        each = [VipSet.unwatched((vip,)) for vip in VIPS]
        assert all(one.add(600).ok for one in each)
        assert ledger.remove_vips(VIPS, {VIPS[1].address}) == ""
        assert [one.present() for one in each] == [1, 1, 0]
        for one in each:
            one.close()

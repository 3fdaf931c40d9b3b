"""Bytes of earlier versions keep their meaning, on the network and on disk."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.compatibility.freeze import BEACON, FROZEN, GROWN, current, freeze, main
from tests.wire.samples import (
    AUTHKEY,
    CLUSTER_ID,
    FULL,
    INC,
    OTHER_INC,
    RECORD,
    RECORD_WITH_LIST,
)
from watchdog.core.messages import PROTOCOL, Hello, Message
from watchdog.system import slot_format
from watchdog.wire.codec import LAYOUTS, FrameSplitter, decode, decode_numbered
from watchdog.wire.record import unpack_record
from watchdog.wire.seal import DatagramSession, open_exit_release, read_head

EARLIER = FROZEN.parent / "earlier"
VERSIONS = sorted(int(path.name) for path in FROZEN.iterdir())


@pytest.mark.parametrize("message", FULL, ids=lambda message: type(message).__name__)
def test_frames_of_version_1_still_decode(message: Message) -> None:
    """During a rolling upgrade, nodes of two versions exchange messages."""
    frame = (FROZEN / "1" / f"{type(message).__name__}.bin").read_bytes()
    (payload,) = FrameSplitter("alpha").feed(frame)
    assert decode(payload, "alpha") == message


@pytest.mark.parametrize("name", GROWN)
def test_a_frozen_message_with_an_added_field_still_decodes(name: str) -> None:
    """If later versions add more fields, each gets its own frame here."""
    (payload,) = FrameSplitter("alpha").feed((FROZEN / "1" / f"{name}.bin").read_bytes())
    assert decode(payload, "alpha") == GROWN[name]


def test_a_hello_from_before_fields_were_added_still_decodes() -> None:
    """A node before its upgrade does not send `unfit` and later fields."""
    (hello,) = [message for message in FULL if isinstance(message, Hello)]
    (payload,) = FrameSplitter("alpha").feed((EARLIER / "Hello.bin").read_bytes())
    assert decode(payload, "alpha") == replace(hello, unfit="", vetoed=False, unwatched=False)


def test_an_exit_release_of_version_1_still_decrypts() -> None:
    """The version before the upgrade may have sealed it."""
    datagram = (FROZEN / "1" / "will.bin").read_bytes()
    assert open_exit_release(AUTHKEY, CLUSTER_ID, datagram) == ("alpha", INC)


def test_a_heartbeat_datagram_of_version_1_still_decrypts() -> None:
    """It is sealed by a process that may run any version."""
    datagram = (FROZEN / "1" / "round.bin").read_bytes()
    hearer = DatagramSession(AUTHKEY, CLUSTER_ID, OTHER_INC, INC)
    head = read_head(datagram)
    assert head == (hearer.tag, 7)
    opened = hearer.open(datagram, head.number)
    assert opened.acknowledged == 3
    assert decode_numbered(opened.payload, "alpha") == (5, BEACON)


def test_a_state_file_of_version_1_is_still_readable() -> None:
    """An upgrade must not make a node forget its promises."""
    raw = (FROZEN / "1" / "state-file.bin").read_bytes()
    loaded = slot_format.choose(raw, CLUSTER_ID, "alpha")
    assert (loaded.fault, loaded.seq) == (None, 8)
    assert loaded.payload is not None
    assert unpack_record(loaded.payload) == RECORD


def test_a_frozen_record_with_a_member_list_is_still_readable() -> None:
    """An upgrade must not take a change of the members back."""
    assert unpack_record((FROZEN / "1" / "record-with-list.bin").read_bytes()) == RECORD_WITH_LIST


@pytest.mark.parametrize("name", current())
def test_the_code_writes_the_frozen_bytes_of_its_version(name: str) -> None:
    """Other bytes mean another protocol (python -m tests.compatibility.freeze)."""
    assert (FROZEN / str(PROTOCOL) / f"{name}.bin").read_bytes() == current()[name]


def test_every_message_of_the_version_is_frozen() -> None:
    """The newest directory belongs to the current version."""
    names = {path.stem for path in (FROZEN / str(PROTOCOL)).iterdir()}
    assert names == {layout.name for layout in LAYOUTS} | {
        *GROWN,
        "will",
        "round",
        "state-file",
        "record-with-list",
    }
    assert list(range(1, PROTOCOL + 1)) == VERSIONS


def test_freezing_writes_what_is_missing_and_changes_nothing(tmp_path: Path) -> None:
    """So this command cannot hide a real difference."""
    assert freeze(tmp_path) == (list(current()), [])
    (tmp_path / "Beacon.bin").write_bytes(b"as it was")
    (tmp_path / "Grant.bin").unlink()
    assert freeze(tmp_path) == (["Grant"], ["Beacon"])
    assert (tmp_path / "Beacon.bin").read_bytes() == b"as it was"


def test_nothing_is_left_to_freeze(capsys: pytest.CaptureFixture[str]) -> None:
    """The command finds nothing to write for the committed files."""
    assert main() == 0
    assert capsys.readouterr() == ("", "")


def test_freezing_fails_and_names_a_fixture_that_differs(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The output names the file."""
    monkeypatch.setattr("tests.compatibility.freeze.FROZEN", tmp_path)
    assert main() == 0
    (tmp_path / str(PROTOCOL) / "Nack.bin").write_bytes(b"")
    capsys.readouterr()
    assert main() == 1
    assert capsys.readouterr().err.rstrip().endswith("left as it is: Nack")

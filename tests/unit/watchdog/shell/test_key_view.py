"""`status` names each step of a rotation that is still to do."""

from tests.unit.watchdog.core.test_rotation import AWAY, DONE, SWITCHED
from watchdog.core.rotation import KeyRing
from watchdog.shell import key_view


def warnings(ring: KeyRing, unsaved: list[str], fault: str) -> list[str]:
    """The warnings of a node whose peer is away."""
    key = key_view.view(
        ring, [AWAY], lambda key: key and key.mark.hex(), unsaved=unsaved, fault=fault, pki=False
    )
    return list(key_view.warnings(key))


def test_a_finished_rotation_leaves_no_warning() -> None:
    """Also while a member is away."""
    assert warnings(DONE, [], "") == []


def test_each_open_step_has_a_warning() -> None:
    """A forgotten old key is the danger."""
    assert warnings(SWITCHED, ["a"], "full") == [
        "the rotation of the key waits: c is away",
        "the old key 01 is still accepted: `quorumdog key retire` ends it",
        "authkey_file has an old key on a: run `quorumdog key save` there",
        "the file of rotated keys cannot be used: full",
    ]

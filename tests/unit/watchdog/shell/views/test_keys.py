"""`status` names each step of a rotation that is still to do."""

from tests.unit.watchdog.core.test_key_rotation import AWAY, DONE, SWITCHED
from watchdog.core.key_rotation import KeyRing
from watchdog.shell.views import keys


def warnings(ring: KeyRing, unsaved: list[str], fault: str) -> list[str]:
    """The warnings of a node whose peer is away."""
    key = keys.view(
        ring, [AWAY], lambda key: key and key.mark.hex(), unsaved=unsaved, fault=fault, pki=False
    )
    return list(keys.warnings(key))


def test_a_finished_rotation_leaves_no_warning() -> None:
    """Also while a member is away."""
    assert warnings(DONE, [], "") == []


def test_each_unfinished_step_of_a_key_rotation_has_a_warning() -> None:
    """A forgotten old key is the danger."""
    assert warnings(SWITCHED, ["a"], "full") == [
        "the key rotation is waiting: c is away",
        "the old key 01 is still accepted: run `quorumdog key retire`",
        "authkey_file has an old key on a: run `quorumdog key save` there",
        "the file of rotated keys cannot be used: full",
    ]

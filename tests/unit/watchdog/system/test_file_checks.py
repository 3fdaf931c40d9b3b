"""The advice after a failed write depends on its cause."""

import errno

from watchdog.system.file_checks import remedy


def test_the_only_advice_for_a_full_disk_is_to_free_space() -> None:
    """An operator who changed data_dir instead would lose the node's stored vote."""
    full = OSError(errno.ENOSPC, "No space left on device")
    assert remedy(full, "set [cluster] data_dir").startswith("free some space")
    assert remedy(OSError(errno.EACCES, "Permission denied"), "chown it") == "chown it"

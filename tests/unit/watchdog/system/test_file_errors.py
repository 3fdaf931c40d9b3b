"""The advice after a failed write depends on its cause."""

import errno

from watchdog.system.file_errors import remedy


def test_a_full_disk_asks_for_space_and_nothing_else() -> None:
    """An operator who changes data_dir instead would lose the node's vote."""
    full = OSError(errno.ENOSPC, "No space left on device")
    assert remedy(full, "set [cluster] data_dir").startswith("free some space")
    assert remedy(OSError(errno.EACCES, "Permission denied"), "chown it") == "chown it"

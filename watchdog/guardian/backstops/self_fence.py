"""Self-fence: resets this machine if it cannot go off in time, and if the operator wants that.

Nothing is cleaned up or written to disk first, because what still runs is the fault. Theory: the
kernel's Documentation/admin-guide/sysrq (`b`: reset at once, without sync or unmount). The trigger
obeys root, whatever kernel.sysrq says.
"""

import os
from typing import Final

TRIGGER: Final = "/proc/sysrq-trigger"
RESET: Final = b"b"

trigger_path: str = TRIGGER
"""The file that resets the machine. Tests set another one."""


def fence(how: str, trigger: str = "") -> str:
    """Reset this machine. If it returns, the text is the error.

    With `watchdog` the text is empty: the device is armed, and is not petted any more.
    """
    assert how in {"watchdog", "sysrq"}, how
    if how == "watchdog":
        return ""
    path = trigger or trigger_path
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.write(descriptor, RESET)
        finally:
            os.close(descriptor)
    except OSError as error:
        return f"{path}: {error.strerror}"
    return ""


def trial(how: str, trigger: str = "") -> str:
    """Why this machine could not be reset in that way; empty if it can. Writes nothing."""
    path = trigger or trigger_path
    if how != "sysrq" or os.access(path, os.W_OK):
        return ""
    if not os.path.exists(path):
        return f"{path} is not there: this kernel was built without sysrq (CONFIG_MAGIC_SYSRQ)"
    return (
        f"{path} may not be written to; run the guardian as root, not in a container, and under "
        f"systemd with the drop-in for self-fence (ProtectKernelTunables=no)"
    )

"""Self-fencing: resets this machine, if so configured, when it cannot release the VIPs in time.

Nothing is cleaned up or synced first, because whatever is still running is the danger. See the
kernel's Documentation/admin-guide/sysrq (`b`: reboot without sync or unmount). The trigger file
works for root regardless of kernel.sysrq.
"""

import os
from typing import Final

TRIGGER: Final = "/proc/sysrq-trigger"
RESET: Final = b"b"

trigger_path: str = TRIGGER
"""The file that resets the machine. Tests replace it."""


def fence(how: str, trigger: str = "") -> str:
    """Reset this machine. Return an error message, or "".

    If `how` is "watchdog", nothing is done here, because the hardware watchdog will expire.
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
    """Return why the machine cannot be reset by method `how`, or "". Has no side effects."""
    path = trigger or trigger_path
    if how != "sysrq" or os.access(path, os.W_OK):
        return ""
    if not os.path.exists(path):
        return f"{path} is not there: this kernel was built without sysrq (CONFIG_MAGIC_SYSRQ)"
    return (
        f"{path} may not be written to; run the guardian as root, not in a container, and under "
        f"systemd with the drop-in for self-fence (ProtectKernelTunables=no)"
    )

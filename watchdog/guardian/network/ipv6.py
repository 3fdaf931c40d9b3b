"""Reads the IPv6 settings of an interface: whether it forwards, and why it has no IPv6.

The latter is checked before an address is added, because the kernel's errors mislead: "permission
denied" if IPv6 is disabled, "invalid argument" if the MTU is too small. See netdevice(7).
"""

import fcntl
import socket
import struct
from typing import Final

from watchdog.system import procfs

SETTING_SIZE: Final = 16
SIOCGIFMTU: Final = 0x8921
MTU_MIN: Final = 1280
"""The kernel disables IPv6 on an interface with a smaller MTU (RFC 8200, 5)."""


def why_off(interface: str) -> str:
    """Return why an existing interface has no IPv6, or "" if it has."""
    setting = procfs.read(f"/proc/sys/net/ipv6/conf/{interface}/disable_ipv6", SETTING_SIZE)
    is_off = setting.strip() != b"0"
    if not setting:
        mtu = _mtu(interface)
        if 0 < mtu < MTU_MIN:
            return f"its MTU is {mtu}, and IPv6 needs {MTU_MIN}"
        return "the kernel of this machine runs without IPv6"
    return f"IPv6 is switched off there (net.ipv6.conf.{interface}.disable_ipv6)" if is_off else ""


def is_forwarding(interface: str) -> bool:
    """Return True if the kernel acts as an IPv6 router on the interface with this primary name."""
    try:
        with open(f"/proc/sys/net/ipv6/conf/{interface}/forwarding") as file:
            return file.read().strip() != "0"
    except OSError:
        return False


def _mtu(interface: str) -> int:
    """Return the MTU of an interface, or 0 if it was just deleted."""
    request = struct.pack("@16s24x", interface.encode())
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as any_socket:
        try:
            answer = fcntl.ioctl(any_socket, SIOCGIFMTU, request)
        except OSError:
            return 0
    return int(struct.unpack_from("@i", answer, 16)[0])

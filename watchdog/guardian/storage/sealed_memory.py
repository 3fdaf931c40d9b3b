"""Read-only memory for less privileged processes, such as the plan and the key.

The memfd is sealed first. Otherwise any process that can open it could change it, and the next
process would read the change.
"""

import fcntl
import os
from typing import Final

SEALS: Final = fcntl.F_SEAL_WRITE | fcntl.F_SEAL_GROW | fcntl.F_SEAL_SHRINK | fcntl.F_SEAL_SEAL


def sealed(name: str, data: bytes) -> int:
    """Descriptor of a memfd with exactly these bytes. Children do not inherit it."""
    memory = os.memfd_create(name, os.MFD_CLOEXEC | os.MFD_ALLOW_SEALING)
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(memory, rest) :]
    fcntl.fcntl(memory, fcntl.F_ADD_SEALS, SEALS)
    os.lseek(memory, 0, os.SEEK_SET)
    return memory

"""SHA-256 without `hashlib`, whose OpenSSL would add 1 MiB to the privileged process."""

import importlib
import sys
from typing import Final

_BUILT_IN: Final = "_sha2" if sys.version_info >= (3, 12) else "_sha256"

try:
    _sha256 = importlib.import_module(_BUILT_IN).sha256
except ImportError:  # some distributions build Python without it
    _sha256 = importlib.import_module("hashlib").sha256


def sha256(data: bytes) -> bytes:
    return bytes(_sha256(data).digest())

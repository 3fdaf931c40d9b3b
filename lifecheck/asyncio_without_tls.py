"""Imports asyncio as if Python had no `ssl` module, which saves the 2 MiB of OpenSSL.

Import this module before anything else imports asyncio. asyncio's own TLS transports are then
unavailable. The HTTP probe does not use them: it imports `ssl` itself, when it is configured.
"""

import importlib
import sys

if "ssl" not in sys.modules:
    sys.modules["ssl"] = None  # type: ignore[assignment]  # makes `import ssl` raise ImportError
    try:
        importlib.import_module("asyncio")
    finally:
        del sys.modules["ssl"]

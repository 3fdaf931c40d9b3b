"""Completes the imports that Python 3.15's standard library defers until a name is first used.

A process needs this before it becomes a user who may be unable to read the interpreter's files.
"""

import contextlib
import sys
import types
from typing import Final

LEFT_LAZY: Final = ("site", "concurrent.futures")
"""These defer large modules that no process needs after it has changed its user."""


def resolve() -> None:
    """Resolve the lazy imports of loaded modules other than `LEFT_LAZY`, recursively."""
    lazy_type = getattr(types, "LazyImportType", None)
    done = set(LEFT_LAZY)
    while lazy_type and (names := sys.modules.keys() - done):
        done |= names
        for module in filter(None, map(sys.modules.get, sorted(names))):
            for name, value in list(getattr(module, "__dict__", {}).items()):
                if type(value) is lazy_type:
                    with contextlib.suppress(ImportError):  # a module for another platform
                        getattr(module, name)

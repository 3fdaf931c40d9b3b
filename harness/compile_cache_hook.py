"""Gives a process the compiled code that compile_cache.py has stored. Imports only the stdlib.

`dataclasses` and `namedtuple` generate source text and compile it, `typing` compiles forward
references, and `re` compiles patterns. The key of each entry is that text, so an entry cannot be
outdated. Other text is compiled as usual.
"""

import _sre  # type: ignore[import-not-found]
import collections
import gc
import marshal
import re
import sys
from collections.abc import Callable

Entries = dict[tuple[str | bytes, str | int], bytes]
"""Marshalled results, by the text and its mode or flags."""
IMPORTED_OBJECTS = 150_000
"""The allocation threshold of the first garbage collection."""
FORWARD_REF_MODULE = "annotationlib" if sys.version_info >= (3, 14) else "typing"
"""The module that compiles annotations which are written as strings."""


def postpone_first_collection() -> None:
    """Imports create many objects and little garbage. Later collections are as frequent as ever."""
    usual, freeze = gc.get_threshold(), gc.freeze

    def restore(*_: object) -> None:
        gc.set_threshold(*usual)
        gc.callbacks.remove(restore)
        gc.freeze = freeze

    def restore_and_freeze() -> None:
        """A process that freezes its objects has finished its imports."""
        freeze()
        restore()

    gc.freeze = restore_and_freeze
    gc.set_threshold(IMPORTED_OBJECTS)
    gc.callbacks.append(restore)


def cached(entries: Entries, run: Callable[..., object]) -> Callable[..., object]:
    """Wrap `exec` or `eval`, for a caller that passes its namespaces."""

    def run_cached(text: str, *namespaces: object) -> object:
        code = entries.get((text, run.__name__))
        return run(marshal.loads(code) if code else text, *namespaces)  # noqa: S302 our own file

    return run_cached


class ImportWatcher:
    """A finder that finds nothing. It patches modules that are too slow to import in advance."""

    def __init__(self, entries: Entries) -> None:
        self._exec = cached(entries, exec)
        self._entries = entries

    def _compile(self, text: str, filename: str, mode: str) -> object:
        code = self._entries.get((text, mode))
        return marshal.loads(code) if code else compile(text, filename, mode)  # noqa: S302

    def find_spec(self, *_: object) -> None:
        if module := sys.modules.get("dataclasses"):
            vars(module)["exec"] = self._exec
        if module := sys.modules.get(FORWARD_REF_MODULE):
            vars(module)["compile"] = self._compile


def load(path: str) -> None:
    if "eval" in vars(collections):
        return  # a virtual environment runs its .pth files twice
    postpone_first_collection()
    with open(path, "rb") as file:  # noqa: PTH123 pathlib is slow to import
        entries: Entries = marshal.loads(file.read())  # noqa: S302 our own file
    compiler = vars(re)["_compiler"]
    compile_pattern = compiler.compile

    def compile_cached(pattern: str | bytes, flags: int = 0) -> object:
        if arguments := entries.get((pattern, flags)):
            return _sre.compile(*marshal.loads(arguments))  # noqa: S302 our own file
        return compile_pattern(pattern, flags)

    compiler.compile = compile_cached
    vars(collections)["eval"] = cached(entries, eval)
    sys.meta_path.insert(0, ImportWatcher(entries))

"""Compiles once what Python would compile in every process, because no .pyc file holds it.

The system tests start thousands of processes, and this takes a quarter of each start. The processes
run the same code with and without the cache, but their first garbage collection is later. While the
cache is installed, it also applies to other runs in the same virtual environment.
"""

import _sre  # type: ignore[import-not-found]
import collections
import dataclasses
import importlib
import marshal
import os
import py_compile
import re
import runpy
import subprocess
import sys
import sysconfig
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import CodeType
from typing import Any, Final

from harness import compile_cache_hook
from harness.compile_cache_hook import FORWARD_REF_MODULE, Entries

PREFIX: Final = "compile_cache_"
PROGRAMS: Final = (
    "lifecheck.__main__",
    "watchdog.cli.daemon.reload_reader",
    "watchdog.cli.daemon.run",
    "watchdog.cli.demo.observer",
    "watchdog.cli.postgresql.group",
    "watchdog.guardian.main",
    "watchdog.guardian.programs.provider_supervisor",
    "watchdog.resources.postgresql.__main__",
    "watchdog.resources.postgresql.admin.__main__",
    "watchdog.resources.services.__main__",
    "watchdog.scripts.__main__",
    "watchdog.shell.__main__",
    "watchdog.web.__main__",
)
IMPORTED_ALREADY: Final = ("dataclasses", "dis", "inspect", "selectors", "textwrap", "tokenize")
"""Most programs import these, but so does this module, before it can record anything."""
SITE: Final = Path(sysconfig.get_path("purelib"))


def record(modules: Iterable[str]) -> Entries:
    """Import `modules`, and return what that compiles. The process must exit afterwards."""
    entries: Entries = {}

    def compile_text(text: str, filename: str, mode: str) -> CodeType:
        code: CodeType = compile(text, filename, mode)
        entries[text, mode] = marshal.dumps(code)
        return code

    def recording(run: Callable[..., object]) -> Callable[..., object]:
        def run_recorded(text: str, *namespaces: object) -> object:
            return run(compile_text(text, "<string>", run.__name__), *namespaces)

        return run_recorded

    compiler = vars(re)["_compiler"]
    made: list[tuple[Any, ...]] = []
    compile_pattern, make_pattern = compiler.compile, _sre.compile

    def make_recorded(pattern: object, flags: int, code: list[int], *groups: Any) -> object:
        made.append((pattern, int(flags), [*map(int, code)], *groups))
        return make_pattern(*made[-1])

    def compile_recorded(pattern: str | bytes, flags: int = 0) -> object:
        compiled = compile_pattern(pattern, flags)
        entries[pattern, int(flags)] = marshal.dumps(made.pop())
        return compiled

    vars(dataclasses)["exec"], vars(collections)["eval"] = recording(exec), recording(eval)
    compiler.compile, _sre.compile = compile_recorded, make_recorded
    vars(importlib.import_module(FORWARD_REF_MODULE))["compile"] = compile_text
    re.purge()
    for module in IMPORTED_ALREADY:
        runpy.run_path(str(importlib.import_module(module).__file__))
    for module in modules:
        importlib.import_module(module)
    return entries


@contextmanager
def installed(site: Path = SITE, modules: Iterable[str] = PROGRAMS) -> Iterator[None]:
    """Let each `python -I` of this environment use the cache, while this process lives."""
    for file in site.glob(f"{PREFIX}*"):  # a killed run leaves its files
        if not Path("/proc", file.stem.removeprefix(PREFIX)).exists():
            file.unlink(missing_ok=True)
    name = f"{PREFIX}{os.getpid()}"
    entries, hook, start = (site / f"{name}.{suffix}" for suffix in ("bin", "pyc", "pth"))
    try:
        entries.write_bytes(subprocess.check_output([sys.executable, "-m", __name__, *modules]))
        py_compile.compile(compile_cache_hook.__file__, str(hook), doraise=True)
        is_wanted = f"sys.flags.isolated and os.path.exists('/proc/{os.getpid()}')"
        is_readable = f"os.access({str(entries)!r}, os.R_OK)"
        load = f"__import__('{name}').load({str(entries)!r})"
        start.write_text(f"import os, sys; {is_wanted} and {is_readable} and {load}\n", "utf-8")
        yield
    finally:
        for file in (start, entries, hook):
            file.unlink(missing_ok=True)


def start_lines() -> str:
    """The lines with which the .pth file of an environment that shares SITE uses the cache."""
    return "".join(file.read_text("utf-8") for file in SITE.glob(f"{PREFIX}*.pth"))


if __name__ == "__main__":
    sys.stdout.buffer.write(marshal.dumps(record(sys.argv[1:])))

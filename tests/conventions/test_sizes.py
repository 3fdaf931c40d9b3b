"""Every module begins with a docstring, and lines have at most 100 columns.

The length of functions and files is not limited: a file has one job, and is as long as that job.
"""

import ast
from collections.abc import Iterator

from tests.conventions.sources import PYTHON, Module, modules, none, parse, texts

COLUMNS_MAX = 100
NARROW = (".py", ".sh", ".toml", ".conf", ".service")


def docstring_faults(module: Module) -> Iterator[str]:
    """Yield a fault if the module docstring is missing."""
    text = ast.get_docstring(module.tree)
    if text is None and module.text.strip():
        yield f"{module.path}: no module docstring (purpose, rule, theory)"


def test_modules_open_with_their_purpose() -> None:
    """The first lines of a file must say why it exists."""
    none(fault for module in modules(*PYTHON) for fault in docstring_faults(module))


def test_lines_fit_in_a_hundred_columns() -> None:
    """So two files fit side by side on a screen. Documents are not limited."""
    none(
        f"{path}:{number}: {len(line)} columns, at most {COLUMNS_MAX}"
        for path, text in texts()
        if path.endswith(NARROW)
        for number, line in enumerate(text.splitlines(), 1)
        if len(line) > COLUMNS_MAX
    )


def test_the_docstring_check_rejects_a_bad_sample() -> None:
    """The check finds a fault in a bad sample."""
    assert list(docstring_faults(parse("watchdog/x.py", "x = 1")))

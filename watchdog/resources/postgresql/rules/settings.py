"""Parses and edits PostgreSQL configuration files such as postgresql.conf."""

import re
from collections.abc import Mapping
from typing import Final

_line: Final = re.compile(
    r"^[ \t]*([A-Za-z_][\w.]*)[ \t]*=?[ \t]*(?:'((?:[^'\\\n]|''|\\.)*)'|([^\s'#]+))", re.MULTILINE
)
_escaped: Final = re.compile(r"\\(.)|''", re.DOTALL)


def read(text: str) -> dict[str, str]:
    """Return the settings in `text`; the last entry wins. Included files are not read."""
    return {
        found[1].lower(): found[3] if found[2] is None else _plain(found[2])
        for found in _line.finditer(text)
    }


def _plain(quoted: str) -> str:
    return _escaped.sub(lambda found: found[1] or "'", quoted)


def changed(text: str, values: Mapping[str, str | None]) -> str:
    """Return `text` with `values` set; None removes a setting. Other lines are preserved."""
    kept = [
        line
        for line in text.splitlines()
        if not ((found := _line.match(line)) and found[1].lower() in values)
    ]
    added = [f"{name} = {_quoted(value)}" for name, value in values.items() if value is not None]
    return "\n".join([*kept, *added, ""])


def _quoted(value: str) -> str:
    escaped = value.replace("\\", "\\\\").replace("'", "''")
    return f"'{escaped}'"

"""Problems that would prevent a PostgreSQL failover, on their way from a keeper to `status`. Pure.

A keeper publishes them in the JSON object that ends its note. Every node process reads the notes
itself, so a witness and a node whose own keeper is down report the same problems as the others.
Notes and status replies may come from another version: malformed values count as missing.
"""

import json
import re
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from watchdog.status.reply import StatusReply

KEY: Final = "problems"
"""The key among a keeper's published values, and in its report to the node process."""
TEXT_SIZE_MAX: Final = 300
ENCODED_SIZE_MAX: Final = 5000
ROWS_MAX: Final = 256
NO_RECORD: Final = "0"
"""Begins a note that has problems only. No keeper accepts this version."""
_code: Final = re.compile(r"[a-z][a-z0-9_]{0,62}")
_password: Final = re.compile(
    r"(password\s*=\s*)(?:'(?:[^'\\]|\\.)*'?)?(?:\\.|\S)*|(://[^:/@\s]*:)\S*(?=@)", re.IGNORECASE
)


class NodeProblem(NamedTuple):
    """`node` is the affected node, which need not be the one that found the problem."""

    node: str
    code: str
    cause: str
    remedy: str

    def __str__(self) -> str:
        """The line in `status`."""
        return f"PostgreSQL on {self.node}: {self.cause}; {self.remedy}"


def encode(problems: Iterable[NodeProblem]) -> list[dict[str, str]]:
    """Return as many problems as fit into a note, without passwords."""
    rows = [
        {key: _shortened(_password.sub(r"\1\2***", text)) for key, text in one._asdict().items()}
        for one in problems
    ]
    while len(rows) > 1 and len(json.dumps(rows)) > ENCODED_SIZE_MAX:
        rows.pop()
    return rows


def decode(rows: object) -> list[NodeProblem]:
    """Return the valid problems of a JSON list."""
    found = []
    for row in rows[:ROWS_MAX] if isinstance(rows, list) else []:
        match row:
            case {"node": str(node), "code": str(code), "cause": str(cause), "remedy": str(remedy)}:
                if _code.fullmatch(code):
                    found.append(NodeProblem(*map(_shortened, (node, code, cause, remedy))))
    return found


def in_note(note: str) -> list[NodeProblem]:
    """Return the problems that a keeper has published."""
    return decode(_split(note)[1]["published"].get(KEY))


def replace_in_note(note: str, problems: Iterable[NodeProblem]) -> str:
    """Return the note with other problems. Whatever a failover depends on stays as it is."""
    head, values = _split(note)
    values["published"][KEY] = encode(problems)
    return f"{head.rstrip() or NO_RECORD} {json.dumps(values)}"


def in_status(body: StatusReply) -> list[NodeProblem]:
    """Return the problems of a status reply."""
    return decode(body["postgresql_problems"])


def _split(note: str) -> tuple[str, dict[str, Any]]:
    head, brace, rest = note.partition("{")
    try:
        values = json.loads(brace + rest)
    except (ValueError, RecursionError):
        values = {}
    if not isinstance(values.get("published"), dict):
        values["published"] = {}
    return head, values


def _shortened(text: str) -> str:
    line = " ".join(text.split())
    if len(line) > TEXT_SIZE_MAX:
        line = line[: TEXT_SIZE_MAX - 3] + "..."
    return "".join(character if character.isprintable() else "?" for character in line)

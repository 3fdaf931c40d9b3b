"""Rewrites the event tables of docs/reference/log.md from the catalogue of log events."""

import re

from tests.support import REPOSITORY
from watchdog.log.meanings import meanings

CATALOGUE = "watchdog/log/events.py"
PAGE = REPOSITORY / "docs/reference/log.md"
TABLE = re.compile(
    rf"(?P<head><!-- generated from (?P<group>\w+) in {CATALOGUE} -->\n\n.*\n.*\n)(\|.*\n)*"
)


def rows(group):
    for names, meaning in meanings(group):
        events = ", ".join(f"`{name}`" for name in names)
        yield f"| {events} | {meaning} |\n"


def render():
    page = PAGE.read_text(encoding="utf-8")
    return TABLE.sub(lambda table: table["head"] + "".join(rows(table["group"])), page)


if __name__ == "__main__":
    PAGE.write_text(render(), encoding="utf-8")

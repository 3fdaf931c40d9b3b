"""Rewrites the event tables of docs/reference/log.md from the catalogue of log events."""

import re

from tests.support import REPOSITORY

CATALOGUE = "watchdog/log/events.py"
PAGE = REPOSITORY / "docs/reference/log.md"
TABLE = re.compile(
    rf"(?P<head><!-- generated from (?P<group>\w+) in {CATALOGUE} -->\n\n.*\n.*\n)(\|.*\n)*"
)


def rows(group):
    source = (REPOSITORY / CATALOGUE).read_text(encoding="utf-8")
    body = source.partition(f"\n{group} = Literal[\n")[2].partition("\n]\n")[0] + "\n"
    for comment, names in re.findall(r'((?: +# .*\n)+)((?: +"\w+",\n)+)', body):
        events = " ".join(names.split()).rstrip(",").replace('"', "`")
        meaning = " ".join(line.strip().removeprefix("# ") for line in comment.splitlines())
        yield f"| {events} | {meaning} |\n"


def render():
    page = PAGE.read_text(encoding="utf-8")
    return TABLE.sub(lambda table: table["head"] + "".join(rows(table["group"])), page)


if __name__ == "__main__":
    PAGE.write_text(render(), encoding="utf-8")

"""`quorumdog explain`: prints the manual's entry for a code, without a daemon or configuration."""

import difflib
import re
from collections.abc import Iterator
from typing import Final, NoReturn

import click

from watchdog.cli.common.arguments import HintingCommand
from watchdog.cli.common.local import fail, printable
from watchdog.cli.common.output import columns, wrapped
from watchdog.conditions import catalog, manual
from watchdog.conditions.alarms import code_of
from watchdog.conditions.codes import POSTGRESQL_PREFIX
from watchdog.conditions.model import status_code
from watchdog.log.meanings import meanings
from watchdog.status.reason_meanings import MEANINGS

UNKNOWN_CODE: Final = 2
WIDTH: Final = 100
POINTERS: Final = {
    "no_quorum": "If the cluster has no quorum now, that outage has the code no_coordinator: see "
    "`quorumdog explain no_coordinator`. Start the missing nodes, or repair the network between "
    "them. If they are permanently lost, see `quorumdog form --help`.",
}
"""Printed first for a name that an operator may guess during an outage that has another code."""


@click.command(cls=HintingCommand)
@click.argument("codes", metavar="[CODE]...", nargs=-1)
def command(*, codes: tuple[str, ...]) -> None:
    """Explain what a code means, how to confirm it, and what to do.

    CODE is a problem code from `status` or the metrics, the name of an alarm, a reason code or a
    log event. Case does not matter, and the prefix `postgresql_` is optional. Without CODE, list
    the problem codes. No daemon is needed.

    Exit code: 0 success, 2 unknown code.
    """
    found = {code: [*_paragraphs(_normalized(code))] for code in codes}
    paragraphs = [one for each in found.values() for one in each] if codes else [*_index()]
    width = min(columns(1, WIDTH), WIDTH)
    if paragraphs:
        texts = ("\n".join(x for line in one for x in wrapped(line, width)) for one in paragraphs)
        click.echo("\n\n".join(texts))
    for code in codes:
        if not found[code]:
            _fail_unknown(code)


def _normalized(word: str) -> str:
    """Accept a code as it is copied from a log line or a metric, such as `name="NOT_READY"`."""
    return word.rpartition("=")[2].strip("\"'`,:. ").lower().replace("-", "_")


def _paragraphs(name: str) -> Iterator[list[str]]:
    """Yield the lines of each meaning of `name`, because the vocabularies share some names."""
    if name in POINTERS:
        yield [POINTERS[name]]
    spellings = (code_of(name.upper()), POSTGRESQL_PREFIX + name)
    problems = [code for code in spellings if code in catalog.CONDITIONS]
    for code in problems:
        yield from _problem(code)
    for reason, meaning in MEANINGS.items():
        if reason == name:
            yield [f"{name} (reason code): {meaning}"]
    for events, meaning in meanings():
        if name in events and name not in problems:
            without_links = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", meaning)
            yield [f"{', '.join(events)} (log event): {without_links}"]


def _problem(code: str) -> Iterator[list[str]]:
    entry = manual.entry(code)
    alarm = f" (alarm {entry.alarm})" if entry.alarm else ""
    yield [
        f"{code}{alarm}: {entry.meaning}",
        f"severity: {entry.severity}",
        f"effect: {entry.effect}",
        f"confirm: {entry.confirm}",
        f"remedy: {entry.remedy}",
    ]
    for cause, remedy in entry.cases:
        yield [f"if the message is: {cause}", f"remedy: {remedy}"]


def _index() -> Iterator[list[str]]:
    for subject in catalog.SUBJECTS:
        declared = catalog.declared_in(subject).values()
        if codes := {status_code(one.code) for one in declared if not one.is_variant}:
            yield [f"{subject.TITLE}: {', '.join(sorted(codes))}"]


def _fail_unknown(code: str) -> NoReturn:
    names = {*catalog.CONDITIONS, *MEANINGS, *(x for events, _ in meanings() for x in events)}
    names |= {"not_ready", *(name.removeprefix(POSTGRESQL_PREFIX) for name in catalog.CONDITIONS)}
    close = difflib.get_close_matches(_normalized(code), names, n=1, cutoff=0.7)
    hint = f"did you mean `{close[0]}`?" if close else "`quorumdog explain` lists the problem codes"
    fail(UNKNOWN_CODE, f"unknown code `{printable(code)}`; {hint}")

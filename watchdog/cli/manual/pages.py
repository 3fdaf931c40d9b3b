"""The manual pages quorumdog(8) and quorumdog.conf(5).

The first is generated from the commands. The second is docs/reference/configuration.md, whose
options, types and defaults a test compares with the schema.
"""

import os
import time
from collections.abc import Iterable, Iterator
from typing import Final

from watchdog import __version__
from watchdog.cli.group import SECTIONS
from watchdog.cli.manual import roff
from watchdog.cli.manual.commands import HELP, Command, Option

DOCUMENTS: Final = "/opt/quorumdog/share/docs"
"""The path of `make install`; the packages replace it with theirs."""
ENVIRONMENT: Final = {
    "QUORUMDOG__TABLE__KEY": "Overrides a configuration option, as in"
    " `QUORUMDOG__CLUSTER__PORT=9001`. `--set` takes precedence.",
}
FILES: Final = {
    "/etc/quorumdog/quorumdog.conf": "The configuration; see `quorumdog.conf`(5).",
    "/etc/quorumdog/authkey": "The key that all nodes of the cluster share.",
    "/etc/quorumdog/NAME/": "Configuration and key of an additional cluster.",
    "/var/lib/quorumdog/": "Votes, members and the event history.",
    "/run/quorumdog/": "The control socket.",
}


def command_page(root: Command) -> str:
    purpose = "keep virtual IPs and their services on one elected node"
    return _page("quorumdog", 8, purpose, _command_sections(root), "`quorumdog.conf`(5)")


def configuration_page(reference: str) -> str:
    body = [".SH DESCRIPTION", *roff.markdown(reference)]
    return _page("quorumdog.conf", 5, "configuration file of quorumdog", body, "`quorumdog`(8)")


def _page(name: str, section: int, purpose: str, body: Iterable[str], related: str) -> str:
    built = time.gmtime(int(os.environ.get("SOURCE_DATE_EPOCH") or time.time()))
    date = time.strftime("%Y-%m-%d", built)
    lines = [
        f'.TH {name.upper()} {section} {date} "quorumdog {__version__}"',
        # No hyphenation and no justification: the text is full of names that users type.
        *(".nr HY 0", ".nh", ".ds AD l", ".ad l"),
        *(".SH NAME", rf"{name} \- {purpose}"),
        *body,
        *(".SH SEE ALSO", roff.inline(f"{related}, `systemctl`(1)")),
        *(".PP", f"The full manual is in {roff.italic(DOCUMENTS)}."),
    ]
    # A heading begins a paragraph already.
    kept = (
        line
        for previous, line in zip(["", *lines], lines, strict=False)
        if line != ".PP" or not previous.startswith((".SH", ".SS"))
    )
    return "\n".join(kept) + "\n"


def _command_sections(root: Command) -> Iterator[str]:
    yield from (".SH SYNOPSIS", _usage(root))
    yield from (".SH DESCRIPTION", *roff.paragraphs(root.description))
    yield from (".SH OPTIONS", *_options((*root.options, HELP)))
    by_verb = {command.path[-1]: command for command in root.subcommands}
    for title, verbs in SECTIONS.items():
        yield roff.heading("SH", f"Commands: {title}".upper())
        for command in (found for verb in verbs for found in by_verb[verb].walk()):
            yield from (roff.heading("SS", " ".join(command.path[1:])), _usage(command))
            yield from roff.paragraphs(command.description)
            yield from _options(command.options)
    for title, entries in (("ENVIRONMENT", ENVIRONMENT), ("FILES", FILES)):
        yield f".SH {title}"
        for name, text in entries.items():
            yield from (".TP", roff.italic(name), roff.inline(text))


def _usage(command: Command) -> str:
    return f"{roff.bold(command.name)} {roff.escape(command.usage)}"


def _options(options: Iterable[Option]) -> Iterator[str]:
    for option in options:
        value = f" {roff.italic(option.value.metavar)}" if option.value else ""
        default = f" Default: `{option.default}`." if option.default else ""
        yield from (".TP", ", ".join(map(roff.bold, option.flags)) + value)
        yield roff.inline(option.help + default + (" Required." if option.is_required else ""))

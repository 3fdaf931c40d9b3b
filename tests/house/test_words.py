"""One word for each idea (ARCHITECTURE.md, "Words"), no leftovers, and no paths of one machine.

The words below are searched in code and documents. If the word of another product must be quoted,
the file is listed with the reason. Only this file may contain all of them.
"""

import re
from collections.abc import Iterator

import pytest

from tests.house.sources import none, texts

THIS_FILE = "tests/house/test_words.py"
SAY_INSTEAD = {
    r"slaves?": "standby",
    r"masters?": "coordinator",
    r"boss": "coordinator",
    r"demot(e|es|ed|ion)": "step down, resign",
    r"promot(e|es|ed|ion)(?!_secondaries)": "switchover, election",  # a setting of the kernel
    r"keepalives?": "heartbeat, beacon",
    r"whitelist|blacklist": "say what is allowed or refused",
    r"split[- ]vote": "say what happened: nobody won",
}
LEFTOVERS = {
    r"TODO|FIXME|XXX|HACK": "finish it or open an issue",
    r"breakpoint\(\)|pdb\.set_trace": "a debugging session was left in",
    r"(?<![\w/])(\.\./)*shared/(design|reference|hooks)": "a path outside this repository",
    r"(?<![\w/.])/(home|w[o]rk|mnt)/\w+": "a path of one machine",
    r"<<<<<<< |>>>>>>> ": "an unfinished merge",
}
PROMOTED = "PostgreSQL promotes a standby to a primary, which is no election"
OCF = "the actions and roles of OCF agents have these names"
QUOTES = {
    "watchdog/agents/": OCF,
    "watchdog/runner/": OCF,
    "watchdog/guardian/programs/service_groups.py": OCF,
    "tests/unit/watchdog/runner/": OCF,
    "docs/services-internals.md": OCF,
    "docs/log.md": OCF,
    "watchdog/service": OCF,
    "watchdog/config/service": OCF,
    "tests/system/test_real_agents.py": OCF,
    "tests/system/test_runner_worker.py": OCF,
    "watchdog/cli/service": OCF,
    "tests/unit/watchdog/test_service_view.py": OCF,
    "tests/unit/watchdog/agents/": OCF,
    "tests/shell/test_agents_": OCF,
    "tests/shell/test_config_services.py": OCF,
    "docs/configuration.md": OCF,
    "docs/services.md": OCF,
    "docs/migrate.md": "it translates the options of keepalived, whose words they are",
    "bench/peers/pgpool.py": "an option of pgpool has that name",
    "watchdog/web/server.py": "aiohttp's name for how long an idle connection is kept",
    "watchdog/cli/demo/lab.py": "`ip` calls the bridge of a port its master",
    "tests/boot/machines.py": "the same",
    "docs/postgresql-internals.md": PROMOTED,
    "docs/postgresql.md": PROMOTED,
    "watchdog/history/causes.py": PROMOTED,
    "tests/unit/watchdog/history/test_causes.py": PROMOTED,
    "watchdog/keeper/": PROMOTED,
    "tests/unit/watchdog/keeper/": PROMOTED,
    "tests/shell/test_keeper_": PROMOTED,
    "tests/system/test_keeper": PROMOTED,
}
"""By the beginning of the path."""


def word_faults(path: str, text: str) -> Iterator[str]:
    """Yield words for which the project uses another one."""
    if _may_quote(path) or path == THIS_FILE or path.endswith(".lock"):
        return
    for pattern, instead in SAY_INSTEAD.items():
        for match in re.finditer(rf"(?<![A-Za-z])({pattern})(?![A-Za-z])", text, re.IGNORECASE):
            yield f"{_at(path, text, match)}: say {instead!r} instead of {match.group()!r}"


def _may_quote(path: str) -> bool:
    return path.startswith(tuple(QUOTES))


def leftover_faults(path: str, text: str) -> Iterator[str]:
    """Yield signs of unfinished work, and paths of the machine where it was done."""
    if path == THIS_FILE:
        return
    for pattern, why in LEFTOVERS.items():
        for match in re.finditer(pattern, text):
            yield f"{_at(path, text, match)}: {match.group()!r}: {why}"


def _at(path: str, text: str, match: re.Match[str]) -> str:
    return f"{path}:{text.count(chr(10), 0, match.start()) + 1}"


def test_only_the_words_of_the_glossary_are_used() -> None:
    """With two words, readers would look for two ideas."""
    none(fault for path, text in texts() for fault in word_faults(path, text))


def test_every_exemption_is_still_needed() -> None:
    """A file without such a quote needs no exemption."""
    none(
        f"{place} quotes no such word; remove its exemption"
        for place in QUOTES
        if not any(
            any(word_faults("elsewhere", text)) for path, text in texts() if path.startswith(place)
        )
    )


def test_nothing_was_left_behind() -> None:
    """Unfinished work belongs in an issue, not in a comment."""
    none(fault for path, text in texts() for fault in leftover_faults(path, text))


def test_lock_files_name_no_place() -> None:
    """A lock file says what is installed; each machine decides where to get it."""
    locks = [(path, text) for path, text in texts() if path.endswith(".lock")]
    assert len(locks) == 2
    for path, text in locks:
        assert not re.search(r"://|^-|^\s*--(index|find|extra|trusted)", text, re.MULTILINE), path
        assert not re.search(r"(^|[\s=])(\.{1,2}/|/)", text, re.MULTILINE), path


def test_no_lock_file_has_a_package_of_our_own_name() -> None:
    """PyPI has another `watchdog`; if both are installed, one hides the other."""
    for path, text in texts():
        if path.endswith(".lock"):
            assert not re.search(r"^(watchdog|ipc|lifecheck)==", text, re.MULTILINE), path


@pytest.mark.parametrize("text", ["the Master node", "promote_it()", "DEMOTED"])
def test_the_word_check_sees_its_fault(text: str) -> None:
    """The check finds a fault in a bad sample."""
    assert list(word_faults("README.md", text))


@pytest.mark.parametrize("text", ["# TODO: later", "see /home/me/x", "see ../shared/design/x.md"])
def test_the_leftover_check_sees_its_fault(text: str) -> None:
    """The check finds a fault in a bad sample."""
    assert list(leftover_faults("README.md", text))

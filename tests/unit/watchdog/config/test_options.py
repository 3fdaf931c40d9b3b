"""The list of options, which must agree with the documentation."""

import re
from collections.abc import Iterator

import pytest

from tests.support import REPOSITORY
from watchdog.config.options import OPTIONS, Option, did_you_mean, hint_for_unknown, siblings
from watchdog.config.timing import in_ms, timing_for

PAGE = (REPOSITORY / "docs/reference/configuration.md").read_text(encoding="utf-8")
PROBE_KINDS = next(o.kind for o in OPTIONS.values() if o.path[-1] == "kind").split(" | ")


def documented() -> Iterator[tuple[str, str, str, str]]:
    """Yield (table, option, kind, default) for each row of the page."""
    for section in re.split(r"^#+ ", PAGE, flags=re.MULTILINE):
        heading = re.match(r"`\[([a-zA-Z.]+)\]`(: kinds of tests)?", section)
        if heading is None:
            continue
        table, prefix = heading[1].removesuffix(".NAME"), ""
        for row in re.findall(r"^\| (`.*)\|$", section, re.MULTILINE):
            names, *cells = (cell.strip() for cell in re.split(r"(?<!\\)\|", row))
            for name in re.findall(r"`([\w.]+)`", names):
                if heading[2] and name in PROBE_KINDS:
                    prefix = f"{name}."
                if table == "timing":  # its columns are the values of the profiles
                    yield table, name, "pair of durations" if "-" in cells[1] else "duration", "-"
                else:
                    yield table, prefix + name, cells[0].replace("\\|", "|"), cells[1]


def row_of(option: Option) -> tuple[str, str, str, str]:
    """Return the row that the page must have for an option."""
    path = [part for part in option.path if part != "*"]
    default = "required" if option.required else f"`{option.default}`" if option.default else "-"
    return path[0], ".".join(path[1:]), option.kind, default


@pytest.mark.parametrize("option", OPTIONS.values(), ids=lambda option: ".".join(option.path))
def test_option_is_documented_with_its_kind_and_default(option: Option) -> None:
    """A wrong page is worse than none."""
    assert row_of(option) in set(documented())


def test_page_documents_no_option_that_does_not_exist() -> None:
    assert sorted(documented()) == sorted(row_of(option) for option in OPTIONS.values())


def test_timing_options_are_the_numbers_of_the_table() -> None:
    """All numbers have an option there, except those that are in other tables."""
    names = {path[1] for path in OPTIONS if path[0] == "timing"}
    elsewhere = {"deesc", "failback_delay", "escalation_timeout", "probe", "reserve"}
    fields = set(in_ms(timing_for("default", hook=False)))
    assert names == (fields - elsewhere - {"retry_min", "retry_max"}) | {"retry"}


@pytest.mark.parametrize(
    ("path", "hint"),
    [
        (("nodes", "a", "prioritty"), "did you mean `priority`?"),
        (("cluster", "pki", "certs"), "did you mean `cert`?"),
        (("cluster", "zzzzz"), "choose from: name, authkey_file"),
        (("cluster", "wd_port"), "it is `port` in [cluster]"),
        (("check", "pg", "heartbeat_port"), "`heartbeat_port` belongs to [lifecheck]"),
        (("nodes", "a", "on_fail"), "`on_fail` belongs to [check.*]"),
        (("cluster", "log_match"), "`log_match` belongs to [check.*]"),
        (("http", "port"), 'write listen = "127.0.0.1:8780"'),
        (("http", "agent_port"), 'write agent_check = "0.0.0.0:8781"'),
        (("cluster", "wd_heartbeat_port"), "it is not needed: the nodes communicate"),
        (("check", "pg", "probe[1]", "knd"), "did you mean `kind`?"),
        (("hooks", "tie_breaker"), "`tie_breaker` belongs to [cluster]"),
        (
            ("zzzzz",),
            "choose from: cluster, hooks, timing, ipc, lifecheck, http, postgresql, nodes, vip",
        ),
    ],
)
def test_an_unknown_key_gets_the_most_specific_hint(path: tuple[str, ...], hint: str) -> None:
    """The most similar key, the name of the option here, the right table, or the whole list."""
    assert hint_for_unknown(path).startswith(hint)


def test_a_key_without_a_similar_option_gets_no_suggestion() -> None:
    """A wrong suggestion is worse than none."""
    assert did_you_mean("zzzz", ["name", "port"]) == ""
    assert "priority" in siblings(("nodes", "whatever", "x"))

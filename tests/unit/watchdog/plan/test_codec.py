"""A plain option is declared once, and everything else follows from the declaration."""

from dataclasses import dataclass
from typing import Annotated, ClassVar, Literal

import pytest

from tests.unit.watchdog.config.samples import GOOD, loaded
from tests.unit.watchdog.config.test_reloading import SERVER, after, started
from watchdog.config.errors import ConfigError
from watchdog.config.schema import TABLES, HttpConfig, with_plain_options
from watchdog.plan.codec import LIVE, LOCAL, PlainOption, decode
from watchdog.plan.model import PostgresqlPlan

HTTP = GOOD + "[http]\n"


@dataclass(frozen=True)
class Extended:
    """`HttpPlan` with more options."""

    TABLE: ClassVar = "http"
    port: int
    idle_ms: Annotated[int, PlainOption("duration"), LIVE] = 5_000
    backlog: Annotated[int, PlainOption(range(1, 10))] = 3
    style: Annotated[Literal["short", "long"], PlainOption(), LIVE, LOCAL] = "short"
    compress: Annotated[bool, PlainOption(key="gzip")] = False
    filter: Annotated[tuple[str, ...], PlainOption("command")] = ("/bin/cat",)


@pytest.fixture
def released(tmp_path, monkeypatch):
    """The plan from before the options of `Extended` existed. They exist during the test."""
    plan = started(tmp_path, HTTP)
    monkeypatch.setitem(TABLES, "http", with_plain_options(HttpConfig, Extended))
    return plan


def http_of(plan):
    return decode(Extended, plan["http"], plan.get("options", {}))


def digests(plan):
    return plan["node_process"]["config_digests"]


def test_values_reach_their_fields_and_an_old_plan_gives_the_defaults(tmp_path, released):
    plan = started(tmp_path, HTTP + 'idle = "1s"\nbacklog = 9\ngzip = true\nfilter = "/f"')
    assert http_of(plan) == Extended(8780, 1000, 9, "short", True, ("/f",))
    assert http_of(released) == Extended(8780)
    assert (plan["http"], plan["source"]) == (released["http"], released["source"])


@pytest.mark.usefixtures("released")
@pytest.mark.parametrize("line", ["idle = 1", "backlog = 10", 'style = "x"', 'gzip = "yes"'])
def test_values_are_validated(tmp_path, line):
    with pytest.raises(ConfigError, match=f"`http.{line.split()[0]}`"):
        loaded(tmp_path, HTTP + line)


def test_only_shared_options_that_are_set_change_a_digest(tmp_path, released):
    default, local, shared = (
        digests(started(tmp_path, HTTP + line)) for line in ("", 'style = "long"', "backlog = 4")
    )
    assert default == local != shared
    assert digests(released).items() <= shared.items()


@pytest.mark.usefixtures("released")
@pytest.mark.parametrize("before", [GOOD, HTTP])
def test_a_reload_applies_a_live_option_as_a_restart_would(tmp_path, before):
    text = HTTP + 'idle = "1s"'
    result, wanted = after(tmp_path, text, started(tmp_path, before)), started(tmp_path, text)
    wanted["source"]["number"] = 1
    assert (result.plan, result.restart) == (wanted, [])
    assert result.changes[-1] == "http.idle: 5000 ms -> 1000 ms"


@pytest.mark.usefixtures("released")
def test_other_options_wait_for_a_restart(tmp_path):
    running = started(tmp_path, HTTP)
    result = after(tmp_path, HTTP + "backlog = 4", running)
    assert (result.changes, result.restart) == ([], ["http.backlog: 3 -> 4"])
    assert (http_of(result.plan), digests(result.plan)) == (Extended(8780), digests(running))


def test_a_live_option_needs_a_restart_if_the_running_version_lacks_it(tmp_path, released):
    del released["options"], released["reloads_services"]
    assert after(tmp_path, HTTP, released)[1:] == ([], [])
    result = after(tmp_path, HTTP + 'idle = "1s"', released)
    assert (result.changes, result.restart) == ([], ["http.idle: 5000 ms -> 1000 ms"])
    assert "options" not in result.plan


def test_postgresql_hosts_stay_out_of_the_table_that_0_2_0_parses_strictly(tmp_path):
    plan = started(tmp_path, GOOD + SERVER + 'hosts = { alpha = "db1" }')
    assert plan["postgresql"] == started(tmp_path, GOOD + SERVER)["postgresql"]
    assert decode(PostgresqlPlan, plan["postgresql"], plan["options"]).hosts == {"alpha": "db1"}

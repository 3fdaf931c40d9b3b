"""An error in one table hides no error in another.

The keys of one check are assigned, and all its errors are reported at once.
"""

import json
from pathlib import Path

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tests.unit.watchdog.config.samples import GOOD, errors, loaded, validated
from watchdog.config import rules
from watchdog.config.check_schema import KINDS, CheckConfig, CheckOptions, ProbeTimingOptions
from watchdog.config.checks import check_row
from watchdog.config.partial import validate_tables

FIRST = GOOD.count("\n") + 1
"""The line at which text added to GOOD begins."""


def check_of(folder: Path, text: str) -> CheckConfig:
    """Return the only check in GOOD + `text`."""
    (check,) = loaded(folder, GOOD + text).config.check.values()
    return check


def test_inline_probe_takes_its_kind_from_its_key(tmp_path: Path) -> None:
    check = check_of(tmp_path, '[check.pg]\ntcp = "127.0.0.1:5432"\nevery = "1s"\n')
    (probe,) = check.probes
    assert (probe.kind, probe.path) == ("tcp", ("check", "pg"))
    assert probe.timing().every == 1000


def test_several_probes_have_tables_of_their_own(tmp_path: Path) -> None:
    """Simple tests can run often, and expensive ones rarely."""
    text = """[check.pg]
when = "escalated"
[[check.pg.probe]]
kind = "process"
unit = "postgresql@15-main.service"
[[check.pg.probe]]
kind = "command"
command = ["/usr/bin/psql", "-c", "select 1"]
every = "30s"
"""
    check = check_of(tmp_path, text)
    assert [probe.kind for probe in check.probes] == ["process", "command"]
    assert [probe.path[-1] for probe in check.probes] == ["probe[1]", "probe[2]"]
    assert check.options.when == "escalated"


@pytest.mark.parametrize("key", ["process", "pidfile", "exe", "unit"])
def test_each_way_to_name_a_process_is_a_process_probe(key: str, tmp_path: Path) -> None:
    """Four keys start the same kind of probe."""
    value = "x.service" if key == "unit" else "/run/x"
    assert check_of(tmp_path, f'[check.p]\n{key} = "{value}"\n').probes[0].kind == "process"


def test_ways_to_name_a_process_may_be_combined(tmp_path: Path) -> None:
    """All of them must match, for example one program of a unit."""
    check = check_of(tmp_path, '[check.p]\nprocess = "/bin/x"\nunit = "x.service"\n')
    assert [probe.kind for probe in check.probes] == ["process"]


PG = "[check.pg]\n"
TCP = 'tcp = "127.0.0.1:1"\n'
PROBE = "[[check.pg.probe]]\n"
WRONG = [
    (PG, "[check.pg] has no probe", 0),
    (PG + 'every = "1s"\n', "[check.pg] has no probe", 0),
    (PG + 'tpc = "127.0.0.1:1"\n', "did you mean `tcp`?", 1),
    (PG + TCP + 'http = "http://a/"\n', "has `tcp` and `http` together", 2),
    (PG + TCP + 'http = "http://a/"\n', "write a [[check.pg.probe]] with kind", 2),
    (PG + TCP + 'body = "x"\n', "`body` does not belong to the tcp probe", 2),
    (PG + TCP + 'body = "x"\n', "it belongs to http probes", 2),
    (PG + TCP + "clear = 3.0\n", "it belongs to load, memory, disk probes", 2),
    (PG + TCP + "retries = 3\n", "it is `fails`", 2),
    (PG + TCP + "port = 3\n", 'write for example tcp = "127.0.0.1:5432"', 2),
    (PG + TCP + "evry = '1s'\n", "did you mean `every`?", 2),
    (PG + "absent_for = '2s'\n", "[check.pg] has no probe", 0),
    ("[check.pg.probe]\nkind = 'tcp'\n" + TCP, "two brackets: [[check.pg.probe]]", 0),
    (PG + "probe = 5\n", "`check.pg.probe` needs an array of tables, found the integer 5", 1),
    (PG + "probe = []\n", "[check.pg] has 0 probes; there may be 1 to 16", 1),
    (PG + "probe = [5]\n", "`check.pg.probe[1]` needs a table, found the integer 5", 1),
    (PROBE + TCP, "`check.pg.probe[1].kind` is missing", 0),
    (PROBE + TCP, 'add kind = "tcp"', 0),
    (PROBE + "kind = 'tpc'\n" + TCP, "did you mean `tcp`?", 1),
    (PROBE + "kind = 'http'\n" + TCP, "`tcp` does not belong to the http probe", 2),
    (PROBE + "kind = 'http'\n" + TCP, "`check.pg.probe[1].http` is missing", 0),
    (PROBE + "kind = 'process'\n", "[check.pg.probe[1]] does not specify a process", 0),
    (PROBE + f"kind = 'tcp'\non_fail = 'veto'\n{TCP}", "`on_fail` belongs to [check.*]", 2),
    (PG + TCP + PROBE + "kind = 'tcp'\n" + TCP, "`tcp` is set in [check.pg] itself", 1),
    (PG + "evry = 1\n" + PROBE + "kind = 'tcp'\n" + TCP, "did you mean `every`?", 1),
    (PROBE + f"kind = 'tcp'\n{TCP}" + PROBE + f"kind = 'tcp'\n{TCP}fails = 0\n", "fails", 6),
    (PG + TCP + "fails = 0\nrises = 0\n", "`check.pg.fails` must be greater than", 2),
]


@pytest.mark.parametrize(("text", "sentence", "line"), WRONG, ids=str)
def test_a_wrong_key_is_reported_at_its_line(
    text: str, sentence: str, line: int, tmp_path: Path
) -> None:
    """If the key belongs to another kind of probe, the message names that kind."""
    fault = next(fault for fault in errors(tmp_path, GOOD + text) if sentence in fault)
    assert int(fault.partition(":")[0]) == FIRST + line, fault


def test_errors_of_all_checks_are_reported_at_once(tmp_path: Path) -> None:
    """This also works if the kind of one check is unknown."""
    text = """[check.a]
tcp = "127.0.0.1:1"
http = "http://a/"
every = 5
when = "never"
xyzzy = 1
[[check.b.probe]]
kind = "nothing"
fails = "x"
[check.c]
load = 0
"""
    found = errors(tmp_path, GOOD + text)
    lines = [int(fault.partition(":")[0]) - FIRST for fault in found]
    assert lines == [2, 3, 4, 5, 7, 8, 10]


def test_absurd_numbers_of_checks_and_probes_are_refused(tmp_path: Path) -> None:
    """Each of them adds a line to every report."""
    checks = "".join(f'[check.c{n}]\ntcp = "127.0.0.1:1"\n' for n in range(65))
    assert "[check] has 65 entries; there may be at most 64" in errors(tmp_path, GOOD + checks)[0]
    probes = '[[check.c.probe]]\nkind = "tcp"\ntcp = "127.0.0.1:1"\n'
    assert "has 17 probes; there may be 1 to 16" in errors(tmp_path, GOOD + probes * 17)[0]
    assert validated(tmp_path, GOOD + probes * 16).errors == ()


VALUES = st.sampled_from(
    [
        "1s", "0ms", "-1s", 5, 0, -1, 1.5, float("nan"), float("inf"), True, [], {}, [1], ["/x"],
        "/x", "127.0.0.1:1", "[::1]:5", "http://a/", "http://[", "http://a:b/", "x.service", "^a",
        "(", "90%", "veto", "priority:-5", "restart", "escalated", "tcp", "10.0.0.1", "\0", "ä", "",
        [[]], [{}], {"a": 1}, 10**30, "a{1000000000}", "1\u0663", "a" * 5000,
    ]
)  # fmt: skip
KEYS = st.sampled_from(
    [
        *CheckOptions.model_fields,
        *ProbeTimingOptions.model_fields,
        *(key for model in KINDS.values() for key in model.model_fields),
        "xyzzy",
    ]
)
PROBE_TABLES = st.dictionaries(KEYS, VALUES, min_size=1, max_size=5)
TABLES = st.one_of(
    PROBE_TABLES,
    st.builds(
        lambda tables, kind: {"probe": [{**table, "kind": kind} for table in tables]},
        st.lists(PROBE_TABLES, max_size=3),
        st.sampled_from([*KINDS, "x", 5]),
    ),
)


@given(TABLES)
@example({"tcp": "http://["})
@example({"ping": "http://["})
def test_any_content_of_a_check_gives_a_check_or_errors(table: dict[str, object]) -> None:
    """The result is a valid check with a row in the plan, or errors, never an exception."""
    nodes = {"a": {"address": "10.0.0.1"}}
    made = validate_tables({"cluster": {"name": "c"}, "nodes": nodes, "check": {"x": table}})
    found = [*made.errors, *rules.errors(made)]
    if not found:
        json.dumps(check_row("x", made.check["x"]))
        assert list(rules.warnings(made))


def test_environment_can_replace_a_key_of_a_check(tmp_path: Path) -> None:
    env = {"QUORUMDOG__CHECK__PG__FAILS": "7", "QUORUMDOG__CHECK__PG__EXPECT": "^OK"}
    text = GOOD + '[check.pg]\ntcp = "127.0.0.1:5432"\n'
    (probe,) = loaded(tmp_path, text, env).config.check["pg"].probes
    assert probe.timing().fails == 7


def test_valid_tables_are_kept_beside_invalid_ones() -> None:
    made = validate_tables(
        {"cluster": {"name": "X"}, "nodes": {"a": {"address": "10.0.0.1"}}, "vip": 5}
    )
    assert made.cluster is None
    assert made.hooks is not None
    assert list(made.nodes) == ["a"]
    assert made.nodes_are_valid
    assert len(made.errors) == 2


def test_one_wrong_node_makes_the_membership_unknown() -> None:
    """Rules about quorums must not use an incomplete list of members."""
    nodes = {"a": {"address": "10.0.0.1"}, "b": {"address": "x"}}
    made = validate_tables({"cluster": {"name": "c"}, "nodes": nodes})
    assert list(made.nodes) == ["a"]
    assert not made.nodes_are_valid


@pytest.mark.parametrize("table", ["cluster", "hooks", "timing", "ipc", "nodes", "vip"])
def test_rules_between_tables_still_run_beside_other_errors(table: str, tmp_path: Path) -> None:
    """A duplicate address is reported together with a wrong key in another table."""
    text = GOOD.replace("10.0.0.100/24", "10.0.0.11/24")
    entry = {"nodes": "[nodes.d]\naddress = 5", "vip": "[vip.x]\naddress = 5"}
    if f"[{table}]" in text and table not in entry:
        text = text.replace(f"[{table}]", f"[{table}]\nzzz = 1")
    else:
        text += entry.get(table, f"[{table}]\nzzz = 1") + "\n"
    found = "\n".join(errors(tmp_path, text))
    assert "10.0.0.11 is already the address of [nodes.alpha]" in found
    assert "zzz" in found or "needs a string" in found

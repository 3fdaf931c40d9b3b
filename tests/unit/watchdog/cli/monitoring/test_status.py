"""The output of `status`: a table that fits the screen, and a meaningful exit code."""

import json
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any

import pytest

from tests.unit.watchdog.shell import samples
from tests.unit.watchdog.shell.samples import core_status, plan
from tests.unit.watchdog.status.normalizing import normalizing
from watchdog.cli.common.output import rough_duration, wrapped
from watchdog.cli.monitoring import status_details, status_text
from watchdog.cli.monitoring.status_text import WIDTH
from watchdog.conditions.host import WARNING
from watchdog.plan.model import LifecheckPlan
from watchdog.shell.monitors.moves import LastMove
from watchdog.shell.views.status import LifecheckState, ProcessState, view
from watchdog.status import health as health_module
from watchdog.status import inspection
from watchdog.status.reasons import Reason, ReasonCode, ReasonForm

NOW = datetime(2026, 1, 2, 6, 30, tzinfo=UTC)
exit_code = normalizing(health_module.exit_code)
render = partial(normalizing(status_text.render), now=NOW)
piped = partial(render, is_piped=True)
verbose = partial(render, verbose=True)

LINK = {"connected": True, "rtt_ms": 0.42, "error": ""}
PATH = {"received": 9, "sent": 9, "copies": 0, "loss_in_percent": 0}
PROCESS = ProcessState({"beta": LINK, "gamma": LINK}, {}, "rt", paths={"beta": PATH})
MOVE = LastMove(
    "beta", "alpha", "2026-01-02T03:04:05.678Z", Reason(ReasonCode.SWITCHOVER, "kernel update")
)


def warned(*texts):
    return [WARNING.report(message=text) for text in texts]


def body(
    process: ProcessState = PROCESS,
    move: LastMove | None = MOVE,
    **core: Any,
) -> dict[str, Any]:
    """Return a status reply of a healthy cluster, with these changes to the core's part."""
    return view(plan(), core_status() | core, process, move)


def test_a_healthy_cluster_has_a_short_status() -> None:
    """If this output changes, the documentation must change too."""
    assert render(body()).splitlines() == [
        "pg-prod: coordinator alpha, term 7; alpha is COORDINATOR (escalated)",
        "(escalated means that alpha is the active node)",
        "",
        "  NODE   ADDRESS    STATE",
        "* alpha  10.0.0.11  COORDINATOR",
        "  beta   10.0.0.12  STANDBY",
        "  gamma  10.0.0.13  STANDBY (witness)",
        "",
        "VIP 10.0.0.100 is on alpha",
        "failover: ready (beta)",
        "last move: beta -> alpha, 3 hours ago, by `quorumdog switchover` (kernel update)",
    ]


def test_verbose_appends_the_internals() -> None:
    assert verbose(body()).removeprefix(render(body())).splitlines()[2:] == [
        "  NODE   ADDRESS         ROLE         PRI  HEARD  RTT      LOSS  REACHABLE",
        "  alpha  10.0.0.11:9000  coordinator  3    -      -        -     this node",
        "  beta   10.0.0.12:9000  member       2    0.0 s  0.42 ms  0 %   yes",
        "  gamma  10.0.0.13:9000  witness      1    0.0 s  0.42 ms  -     yes",
        "",
        "quorum: 3 present, 2 needed; lease left 812 ms; scheduling rt; gate nft",
        "VIP db 10.0.0.100/24: held here",
        "alpha became coordinator at 2026-01-02T03:04:05.678Z: kernel update",
    ]


def test_the_summary_and_the_table_agree_that_there_is_a_coordinator() -> None:
    """A witness that has just started knows the states of its peers, but follows none yet."""
    nodes = core_status()["nodes"]
    nodes[0]["state"], nodes[1]["state"] = "STANDBY", "COORDINATOR"
    text = piped(body(nodes=nodes, coordinator=None, state="STANDBY"))
    assert "beta claims to be the coordinator, but alpha cannot confirm it" in text
    assert "no node is the coordinator" not in text


def test_the_verdict_names_the_worst_problem_first() -> None:
    """It is what an operator reads at night."""
    core = core_status()
    core["nodes"][1] |= {"healthy": False, "reason": "postgres: no process"}
    core["nodes"][2] |= {"reachable": False, "reason": "silent\x1b[1m"}
    text = piped(body(nodes=core["nodes"], coordinator=None))
    assert text.splitlines()[1].startswith("OUTAGE: no node is the coordinator")
    assert text.count("no node is the coordinator") == 1
    assert "\nproblem: gamma is not reachable: silent?[1m\n" in text
    assert "\nproblem: beta is unhealthy: postgres: no process\n" in text


def test_the_key_fingerprint_is_shown() -> None:
    """A daemon of an earlier version does not report it."""
    said = body() | {"authkey_fingerprint": "3f2a-91bc"}
    assert "gate nft; authkey 3f2a-91bc" in verbose(said)
    del said["authkey_fingerprint"]
    assert "authkey" not in verbose(said)


def test_silent_member_is_explained_below_the_table() -> None:
    """Reasons are often longer than a column."""
    core = core_status()
    core["nodes"][1] |= {"reachable": False, "state": None, "last_heard_ms": None}
    link = {"connected": False, "rtt_ms": None, "error": "connection refused by 10.0.0.12:9000"}
    text = render(body(ProcessState({"beta": link}, {}, "rt"), nodes=core["nodes"]))
    assert "  beta   10.0.0.12  unknown (unreachable)\n" in text
    assert text.count("beta is not reachable: connection refused by 10.0.0.12:9000\n") == 1


def test_all_problems_are_listed() -> None:
    """A lost quorum, missing nodes, refusals, alarms and warnings."""
    refusals = {"wrong_key": {"count": 3, "last_address": "10.0.0.99"}}
    process = ProcessState({}, refusals, "rt", warned("running as root"))
    lines = verbose(
        body(
            process,
            None,
            quorum={"have": 1, "need": 2, "ok": False},
            coordinator=None,
            lease_left_ms=0,
            memory="amnesiac",
            waiting_for=["beta", "gamma"],
            may_form=True,
            alarms=[["SPLIT_BRAIN", "two leaders met"]],
            escalated=False,
        )
    ).splitlines()
    assert lines[0].startswith("pg-prod: no coordinator")
    assert lines[1] == "OUTAGE: alpha cannot vote until it has heard from beta, gamma"
    assert {
        "VIP 10.0.0.100 is not on alpha",
        "failover: unknown: see the outage above",
        "problem: on alpha, two leaders met",
        "warning: on alpha, running as root",
        "quorum LOST: 1 present, 2 needed; scheduling rt; gate nft",
        "alarm SPLIT_BRAIN: two leaders met",
        "refused: wrong_key x3, last from 10.0.0.99",
    } <= set(lines)


@pytest.mark.parametrize(
    ("memory", "may_form", "line"),
    [
        ("amnesiac", True, "run `quorumdog form`; to join, `quorumdog node add`"),
        ("amnesiac", False, "heard from beta"),
        ("accepting a new membership", False, "remedy: while none of them has accepted"),
    ],
)
def test_form_is_suggested_only_where_it_works(memory: str, may_form: bool, line: str) -> None:
    """An operator must not be sent to a command that would refuse."""
    text = piped(body(memory=memory, waiting_for=["beta"], may_form=may_form, coordinator=None))
    assert line in text
    assert ("quorumdog form" in text) is may_form


def test_a_lost_quorum_shows_a_recovery_hint() -> None:
    """The help of that command lists the conditions, which need more than one line."""
    nodes = [row | {"reachable": row["name"] == "alpha"} for row in core_status()["nodes"]]
    text = render(body(nodes=nodes, quorum={"have": 1, "need": 2, "ok": False}))
    text = " ".join(text.split())
    assert "check the network of alpha" in text
    assert "if the missing nodes are permanently down, see `quorumdog form --help`" in text


def lone_node_of_a_pair(pair: dict[str, Any], **core: Any) -> str:
    nodes = core_status()["nodes"]
    nodes[1] |= {"reachable": False, "state": None}
    pair = {"configured": "gateway", "mode": "gateway", "reason": "", "peer": "beta"} | pair
    pair = {
        "deciding_vote": None,
        "waiting": "",
        "vip_answers": False,
        "takeover_command": None,
    } | pair
    quorum = {"have": 1, "need": 2, "ok": False}
    return piped(body(two_node=pair, nodes=nodes, quorum=quorum, coordinator=None, **core))


def test_status_advises_against_a_takeover_if_the_gateway_is_silent() -> None:
    text = lone_node_of_a_pair({"waiting": "no gateway answers"})
    assert "waiting for beta: no gateway answers\nremedy: beta may be running" in text
    assert "quorumdog form" not in text


@pytest.mark.parametrize("uplink", ["", "eth0 has no carrier"])
def test_a_new_node_of_a_pair_is_offered_to_start_alone_only_with_a_network(uplink: str) -> None:
    new = {"memory": "amnesiac", "waiting_for": ["beta"], "uplink": uplink}
    text = lone_node_of_a_pair({"mode": "off"}, **new)
    assert "cannot vote until it has heard from beta" in text
    assert ("form --without" in text) is not bool(uplink)


def test_the_remaining_node_is_not_listed_among_those_without_a_vote() -> None:
    said = body(alarms=[["LEFT_OUT", "x, y: no vote, since then; replace them"]])
    assert "x, y: no vote" in render(said)
    assert "alpha, x, y" not in render(said)


def test_a_cleared_alarm_is_shown_as_past() -> None:
    """Upgrades wait for exit code 0, but operators still want to know what happened."""
    past = {"name": "VIP_WAS_GONE", "text": "put back"}
    said = body(past_alarms=[(past, 0, 1), (past | {"name": "OLDER"}, 0, 1)])
    line = "last cleared alarm: VIP_WAS_GONE at 1970-01-01T00:00:00.000Z: put back"
    assert verbose(said).splitlines()[-1] == line
    assert exit_code(said) == 0
    said["past_alarms"][0]["times"] = 3
    assert "Z (3 times): put back" in verbose(said)
    del said["past_alarms"]  # a daemon of an earlier version
    assert "last cleared alarm" not in verbose(said)


def test_no_line_is_wider_than_a_terminal() -> None:
    """Warnings end with the advice, so they are wrapped, not cut."""
    text = render(body(ProcessState({}, {}, "rt", warned("y " * 100 + "do this", "x" * 3000))))
    lines = text.splitlines()
    assert max(map(len, lines)) == WIDTH
    assert any(line.startswith("    y") and line.endswith("do this") for line in lines)
    assert "x" * 3000 in "".join(text.split())


@pytest.mark.parametrize("width", range(40, 100, 7))
def test_a_command_is_never_wrapped(width: int) -> None:
    command = "`quorumdog node replace beta=10.0.0.12 --timeout 30s`"
    assert command in render(
        body(ProcessState({}, {}, "rt", warned(f"{'y ' * 20}{command}"))), width
    )


def test_the_takeover_command_is_never_wrapped() -> None:
    command = "quorumdog form --without a-node-with-a-long-name"
    assert wrapped(f"take over with: {command}", 40) == ["take over with:", f"    {command}"]


def test_no_information_is_repeated() -> None:
    """A witness is shown by its role, and "state lost" of a new node sounds alarming."""
    core = core_status()
    core["nodes"][0] |= {"reason": "state lost"}
    core["nodes"][2] |= {"reason": "witness"}
    text = render(body(nodes=core["nodes"], memory="amnesiac"))
    assert "state lost" not in text
    assert "\ngamma: " not in text
    assert "\nalpha: state lost" in verbose(body(nodes=core["nodes"]))


def test_terminal_escapes_in_received_text_are_replaced() -> None:
    """A reason may come from another machine."""
    text = render(body(ProcessState({}, {}, "rt", warned("\x1b[2Jnothing to see"))))
    assert "?[2Jnothing to see" in text


@pytest.mark.parametrize(
    ("core", "code"),
    [
        ({}, 0),
        ({"quorum": {"have": 1, "need": 2, "ok": False}}, 2),
        ({"coordinator": None}, 1),
        ({"memory": "amnesiac"}, 1),
    ],
)
def test_the_exit_code_reflects_the_cluster_health(core: dict[str, Any], code: int) -> None:
    """0 healthy, 1 degraded, 2 no quorum."""
    assert exit_code(body(**core)) == code


@pytest.mark.parametrize(
    "change", [{"reachable": False}, {"alarms": ["SPLIT_BRAIN"]}, {"state": "LOADING"}]
)
def test_a_problem_on_one_member_means_degraded(change: dict[str, object]) -> None:
    """This also applies if only a peer reports it; an upgrade waits until the node votes again."""
    core = core_status()
    core["nodes"][1] |= change
    assert exit_code(body(nodes=core["nodes"])) == 1


def test_a_running_hook_is_shown_and_not_healthy() -> None:
    """The service is not there yet, so an upgrade must not continue with the next node."""
    here = body(coordinator_ready=False, hook_runs_ms=4000)
    assert "its escalation hook has run for 4 s of 10 s\n" in render(here)
    there = body(coordinator_ready=False, coordinator="beta")
    assert "\nOUTAGE: beta is still taking over" in render(there)
    assert exit_code(here) == exit_code(there) == 1


def test_a_node_that_has_just_started_is_shown_as_starting() -> None:
    """Users of a new cluster do not know the terms of the first status yet."""
    core = core_status()
    core["nodes"][0] |= {"state": "LOADING", "role": "member", "reason": "sitting out"}
    core["nodes"][1] |= {"state": "LOADING", "reason": "state lost"}
    text = render(body(nodes=core["nodes"], state="LOADING", phase="leaderless", coordinator=None))
    assert "alpha is LOADING (starting)\n" in text
    assert "sitting out" not in text
    assert "state lost" not in text


def test_a_witness_needs_no_gate() -> None:
    """`gate none` would make the operator look for another kernel."""
    core = core_status()
    core["nodes"][0] |= {"role": "witness", "state": "STANDBY"}
    text = verbose(body(nodes=core["nodes"], gate="none", coordinator="beta"))
    assert "; scheduling rt" in text
    assert "gate" not in text


@pytest.mark.parametrize("width", [40, 60, 80])
def test_a_narrow_terminal_shows_the_important_columns(width: int) -> None:
    """No line wraps, and the last column is not cut."""
    lines = render(full_cluster(), width).splitlines()
    assert max(map(len, lines)) <= width
    beta = next(line for line in lines if line.startswith("  beta"))
    assert "STANDBY" in beta
    assert not beta.endswith("...")
    assert ("asynchronous standby" in beta) == (width >= 60)


POSTGRES: dict[str, Any] = {
    "name": "postgres",
    "verdict": "up",
    "reason": "pid 4711 (+2)",
    "since_boot_s": 1000.0,
    "last_boot_s": 9999.6,
    "fail_count": 0,
    "on_fail": "release",
    "when": "always",
    "probes": [{"kind": "process", "verdict": "up", "reason": "pid 4711", "last_boot_s": 9999.6}],
}
WEB: dict[str, Any] = {
    "name": "web",
    "verdict": "down",
    "reason": "http: status 500",
    "since_boot_s": 9988.0,
    "last_boot_s": 9998.0,
    "fail_count": 3,
    "on_fail": "priority:-10",
    "when": "always",
    "probes": [
        {"kind": "tcp", "verdict": "up", "reason": "", "last_boot_s": 9999.0, "failures": 0},
        {"kind": "http", "verdict": "down", "reason": "status 500", "failures": 3},
    ],
}


def health_body(core: dict[str, Any] | None = None, **health: Any) -> dict[str, Any]:
    """Return a status with this health."""
    well = LifecheckState({}, is_running=True, is_answering=True, own=("alive", ""))
    process = ProcessState(PROCESS.links, {}, "rt", health=replace(well, **health), now_s=10_000.0)
    return view(plan(), core or core_status(), process, None)


def test_every_check_has_its_age() -> None:
    """If this output changes, the documentation must change too."""
    details = {
        "checks": [POSTGRES, WEB],
        "accelerators": ["process_connector"],
    }
    client = {"name": "mine", "uid": 1000, "pid": 42, "builtin": False, "verdicts": {}}
    lines = verbose(health_body(details=details, clients=[client])).splitlines()
    start = next(at for at, line in enumerate(lines) if "VERDICT" in line)
    assert [*lines[start : start + 5], *lines[-2:]] == [
        "  CHECK     VERDICT  FOR     LAST RUN   FAILED  ON FAIL       DETAIL",
        "  postgres  up       2 h     0.4 s ago  0       release       pid 4711 (+2)",
        "  web       down     12.0 s  2.0 s ago  3       priority:-10  http: status 500",
        "  - tcp     up               1.0 s ago  0",
        "  - http    down             never      3                     status 500",
        "lifecheck: reports alive; accelerators: process_connector",
        "health is also reported by mine (pid 42, uid 1000)",
    ]


def test_features_that_are_not_configured_are_not_shown() -> None:
    """Without checks the output does not mention them."""
    text = verbose(health_body(is_running=False))
    assert "CHECK" not in text
    assert "lifecheck" not in text


def test_reports_of_dead_nodes_are_shown_with_reason_and_source() -> None:
    """Operators look at this first when a coordinator has given up the VIP."""
    core = core_status() | {"called_dead": {"inform": {"beta": "smoke", "alpha": ""}}}
    core["nodes"][0] |= {"verdicts": ["beta"]}
    core["nodes"][2] |= {"verdicts": ["beta"]}
    text = verbose(health_body(core))
    assert "beta is called dead by alpha, gamma: smoke\n" in text
    assert "\nalpha calls beta dead: smoke (from inform)\n" in text
    assert "\nalpha calls itself dead: no reason (from inform)\n" in text


def test_the_result_of_the_built_in_lifecheck_is_shown_once() -> None:
    """The reason is already in the line of the node."""
    core = core_status() | {"called_dead": {"lifecheck": {"alpha": "db: no process"}}}
    core["nodes"][0] |= {"reason": "db: no process"}
    text = verbose(health_body(core, own=("dead", "db: no process")))
    assert text.count("db: no process") == 1
    assert "\nlifecheck: reports dead; accelerators: none" in text


def test_stale_lifecheck_results_are_marked() -> None:
    """If a lifecheck hangs, its last answer is still shown."""
    text = verbose(health_body(is_answering=False, own=("dead", "no process")))
    assert "lifecheck: reports dead (no process); accelerators: none; not responding" in text


def test_long_reasons_are_cut_to_the_screen() -> None:
    """The reason is the last column, so all other columns stay."""
    row = POSTGRES | {"reason": "x" * 200}
    lines = verbose(health_body(details={"checks": [row]})).splitlines()
    assert max(map(len, lines)) <= WIDTH
    assert any(line.startswith("  postgres  up") and line.endswith("...") for line in lines)


@pytest.mark.parametrize(
    ("change", "core", "code"),
    [
        ({}, {}, 0),
        ({"details": {"checks": [POSTGRES]}}, {}, 0),
        ({"details": {"checks": [WEB]}}, {}, 1),
        ({}, {"healthy": False}, 1),
        ({}, {"healthy": None}, 0),
        ({}, {"verdicts": ["alpha"]}, 1),
    ],
)
def test_an_unhealthy_node_means_degraded(
    change: dict[str, Any], core: dict[str, Any], code: int
) -> None:
    """A check of this node, the state of another node, or a report by another node."""
    facts = core_status()
    facts["nodes"][1] |= core
    assert exit_code(health_body(facts, **change)) == code


@pytest.mark.parametrize(
    ("health", "code"),
    [
        (LifecheckState({}, is_running=True, own=("alive", "")), 0),
        (LifecheckState({}, is_running=True, own=("unknown", "not decided: web")), 0),
        (LifecheckState({}, is_running=True), 1),
        (LifecheckState({}), 1),
    ],
)
def test_a_lifecheck_without_a_result_means_degraded(health: LifecheckState, code: int) -> None:
    """If the service failed now, the VIP would stay."""
    expected = LifecheckPlan(
        is_expected=True, method="heartbeat", on_loss="ignore", deadtime_ms=10_000
    )
    process = ProcessState(PROCESS.links, {}, "rt", health=health, now_s=10_000.0)
    assert exit_code(view(plan(lifecheck=expected), core_status(), process, None)) == code


def test_a_daemon_of_an_earlier_version_is_understood() -> None:
    """During an upgrade the command line is newer than the running daemon."""
    old = health_body()
    for key in ("lifecheck", "called_dead"):
        del old[key]
    for row in old["nodes"]:
        del row["called_dead_by"]
    assert render(old).startswith("pg-prod: coordinator alpha")
    assert exit_code(old) == 0


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (None, "-"),
        (0.04, "0.0 s"),
        (59.9, "59.9 s"),
        (61.0, "61 s"),
        (120.0, "2 min"),
        (7199.0, "119 min"),
        (7200.0, "2 h"),
        (200_000.0, "2 d"),
    ],
)
def test_durations_are_shown_in_one_unit(seconds: float | None, text: str) -> None:
    """One unit is easier to read."""
    assert rough_duration(seconds) == text


@pytest.mark.parametrize(
    ("edge", "is_said"),
    [
        ({"verdict": "alive", "heard_by_it": False}, True),
        ({"verdict": "alive", "heard_by_it": True}, False),
        ({"verdict": "dead", "heard_by_it": None}, False),
        ({}, False),
    ],
)
def test_a_one_way_link_is_reported(edge: dict[str, Any], is_said: bool) -> None:
    """On this node alone the other one looks healthy."""
    found = health_body()
    found["lifecheck"]["heartbeat"] = [{"node": "beta", **edge}]
    assert ("\nbeta reaches this node, but receives" in verbose(found)) == is_said


def test_a_failure_that_does_not_count_yet_is_shown() -> None:
    """UP is what counts, but the operator must see that the service is gone."""
    gone = {"pending": "failing, 4 of 100: no process `postgres -D`", "overdue": True}
    by_hand = {"changed": "fails=100", "changed_left_s": 512.0}
    found = health_body(details={"checks": [POSTGRES | gone | by_hand]})
    text = verbose(found)
    assert "release  failing, 4 of 100: no process `postgres -D`\n" in text
    assert "\ncheck postgres has a manual override: fails=100, for another 8 min" in text
    assert exit_code(found) == 1


def test_a_recovery_that_does_not_count_yet_is_shown() -> None:
    """The reason for DOWN stays, because it moved the VIP."""
    again = {"pending": "works again, 1 of 2: status 200"}
    text = verbose(health_body(details={"checks": [WEB | again | {"probes": []}]}), 140)
    assert "works again, 1 of 2: status 200 (down: http: status 500)" in text


def test_a_pending_failure_or_a_manual_override_alone_is_not_degraded() -> None:
    """An upgrade waits for exit code 0, and one lost packet must not delay it."""
    doubt = {"pending": "failing, 1 of 3: refused", "overdue": False, "changed": "every=1s"}
    found = health_body(details={"checks": [POSTGRES | doubt]})
    assert exit_code(found) == 0
    assert "every=1s, until it is reset (`quorumdog check reset postgres`)" in render(found)


PATRONI = WEB | {"name": "patroni", "on_fail": "elsewhere", "reason": "status 503", "probes": []}


def test_a_service_that_is_elsewhere_is_healthy() -> None:
    """On all nodes but one this check is always down, and that is normal."""
    core = core_status()
    core["nodes"][0] |= {"elsewhere": True, "eligible": False, "reason": "not here: patroni: 503"}
    found = health_body(core, details={"checks": [PATRONI]})
    assert exit_code(found) == 0
    text = verbose(found)
    assert "patroni  elsewhere" in text
    assert "no coordinator" not in text


def test_a_service_that_runs_on_no_node_explains_the_missing_coordinator() -> None:
    """Each node has its own reason; the summary says what they mean together."""
    core = core_status() | {"coordinator": None, "escalated": False}
    for row in core["nodes"]:
        row |= {"elsewhere": row["role"] != "witness", "eligible": False}
        row |= {"reason": "not here: patroni: 503", "reason_code": ReasonCode.ELSEWHERE}
    found = health_body(core, details={"checks": [PATRONI]})
    assert exit_code(found) == 1
    assert "the service that the VIPs follow runs nowhere" in piped(found)


def test_without_a_usable_database_server_there_is_no_coordinator() -> None:
    """The user has configured no check, so the text names none."""
    core = core_status() | {"coordinator": None, "escalated": False}
    for row in core["nodes"]:
        row |= {"elsewhere": row["role"] != "witness", "eligible": False}
        row["reason"] = "not here: PostgreSQL: it does not run"
        row["reason_code"] = ReasonCode.POSTGRESQL
    text = render(health_body(core))
    assert "because PostgreSQL has no primary" in text
    assert "on_fail" not in text


def test_a_lifecheck_that_is_not_up_yet_is_starting() -> None:
    """In the first seconds there is no reason to look into the log."""
    found = health_body(is_running=False, is_starting=True, own=(None, ""))
    assert "\nlifecheck: starting; nothing is checked yet" in verbose(found)


membership_lines = normalizing(status_text.membership_lines)


def membership_text(**facts: object) -> list[str]:
    """The lines of alpha."""
    membership = samples.core_status()["membership"] | facts
    return list(membership_lines({"local": "alpha", "memory": "intact", "membership": membership}))


def test_no_membership_line_is_printed_without_a_change() -> None:
    """Also for a daemon of an earlier version."""
    assert membership_text() == list(membership_lines({})) == []


def test_joining_nodes_and_outdated_files_are_named() -> None:
    """Both need a step of the operator."""
    entries = [{"name": "d", "address": "10.0.0.14", "joining": True}]
    changing, joining, files = membership_text(
        seats=entries, changing=True, file_differs=["alpha", "beta"]
    )
    assert changing == "the members are changing to: d"
    assert joining == "d is joining: it gets its vote when it runs at 10.0.0.14"
    assert "on: alpha, beta." in files


def test_a_removed_node_prints_only_the_remedy() -> None:
    """What it knows of the others is old."""
    membership = core_status()["membership"] | {"standing": "removed", "file_differs": ["beta"]}
    problem, remedy, _ = piped(body(membership=membership)).split("\n\n")[-1].splitlines()
    assert problem == "problem: alpha is not a member of the cluster"
    assert "disable its service" in remedy


def test_a_new_machine_that_the_members_refuse_names_the_command() -> None:
    """Before the first change they have no stored list that they could send it."""
    body = samples.core_status() | {"memory": "amnesiac"}
    assert list(membership_lines(body)) == []
    body["nodes"][1]["reason"] = "closed by the peer"
    (line,) = membership_lines(body)
    assert "`quorumdog node add`" in line


postgresql_lines = normalizing(status_details.postgresql_lines)


def standby_row(
    name: str, size: int = 0, seconds: float = 0, state: str = "streaming"
) -> dict[str, Any]:
    """A standby."""
    return {"node": name, "state": state, "behind_bytes": size, "behind_s": seconds}


def postgresql_text(**changes: Any) -> list[str]:
    """What is shown of a primary."""
    found = {
        "role": "primary",
        "synchronous": "",
        "standbys": [],
        "loss_bytes": None,
        "loss_s": None,
    }
    return list(postgresql_lines({"postgresql": found | changes}))


def test_no_postgresql_line_is_printed_without_a_server() -> None:
    """Also by daemons of earlier versions."""
    assert list(postgresql_lines({})) == list(postgresql_lines({"postgresql": None})) == []


def test_a_primary_names_its_standbys_and_the_loss() -> None:
    """Before the failover, when something can still be done about it."""
    rows = [standby_row("beta"), standby_row("gamma", 5 << 20, 1.25, "catchup")]
    first, last = postgresql_text(standbys=rows, loss_bytes=300, loss_s=0.12)
    behind = "gamma is 5.0 MB behind (1.2 s) (catchup)"
    assert first == f"PostgreSQL: the primary; asynchronous; beta is in sync, {behind}"
    assert last == "PostgreSQL: a failover now would lose 300 B of changes (0.1 s)"


def test_synchronous_replication_loses_no_committed_row() -> None:
    """The setting is shown, because a wrong one is easily missed."""
    first, last = postgresql_text(
        standbys=[standby_row("beta")], synchronous="ANY 1 (beta)", loss_bytes=0, loss_s=0
    )
    assert "synchronous (ANY 1 (beta))" in first
    assert last == "PostgreSQL: a failover now would lose no commits"


def test_a_lone_primary_and_a_standby_each_describe_their_replication() -> None:
    """Each says what it knows."""
    assert postgresql_text() == ["PostgreSQL: the primary; asynchronous; no standby is connected"]
    assert postgresql_text(role="standby", behind_bytes=2048) == [
        "PostgreSQL: a standby, 2.0 kB behind"
    ]
    assert postgresql_text(role="standby") == ["PostgreSQL: a standby, not receiving WAL"]


def test_weakened_durability_settings_are_reported() -> None:
    """Neither zero loss nor a failover."""
    first, last = postgresql_text(
        standbys=[standby_row("b")], synchronous="b", commits_wait=False, failover="off"
    )
    assert "; asynchronous (synchronous_commit" in first
    assert last.endswith("is off; a manual promotion now would lose an unknown number of commits")


def test_replay_lag_is_shown_on_both_sides() -> None:
    """A promotion has to wait for it."""
    lag = {"replay_behind_bytes": 2048}
    assert postgresql_text(standbys=[standby_row("b") | lag])[0].endswith(
        "b is in sync (replay lag 2.0 kB)"
    )
    (line,) = postgresql_text(role="standby", behind_bytes=0, replay_paused=True, **lag)
    assert line.endswith("0 B behind (replay lag 2.0 kB); replay is paused")


def with_beta(**changes: Any) -> dict[str, Any]:
    core = core_status()
    core["nodes"][1] |= changes
    return body(nodes=core["nodes"])


def test_a_lost_failover_is_followed_by_its_remedy_and_exits_with_1() -> None:
    said = with_beta(findings=(("vip_link_down", "eth1 is down"), ("disk_full", "")))
    line = "failover: NOT READY: beta cannot serve a VIP: eth1 is down"
    assert render(said).splitlines()[-6:-1] == [
        line,
        "remedy: check `ip link` on beta, the cable, the switch and the option `interface`",
        "warning: the disk of beta is full",
        "remedy: free some space there",
        "details: `quorumdog explain vip_link_down disk_full`",
    ]
    assert exit_code(said) == 1


@pytest.mark.parametrize(
    ("beta", "line", "code"),
    [
        ({"drained": True}, "maintenance: beta is drained", 0),
        ({"findings": (("disk_slow", ""),)}, "ready (beta)", 0),
        ({"findings": (("starting", ""),)}, "unknown: beta has not checked its services yet", 0),
        (
            {"eligible": False, "reason_code": ReasonCode.VETOED, "reason": "web"},
            "NOT READY: beta would take over only as a last resort: web",
            1,
        ),
    ],
)
def test_the_exit_code_follows_the_failover_readiness(beta, line, code) -> None:
    """A switchover to a vetoed node is refused, so that must not look healthy."""
    said = with_beta(**beta)
    assert f"failover: {line}" in render(said).splitlines()
    assert exit_code(said) == code


def test_an_older_daemon_has_no_failover_line() -> None:
    said = body()
    del said["failover"]
    assert ("failover" in render(said), exit_code(said)) == (False, 0)


def test_a_move_that_is_not_complete_is_marked() -> None:
    pending = render(body(coordinator_ready=False, escalated=False))
    assert "\nVIP 10.0.0.100 is assigned to alpha, which is not ready\n" in pending
    assert "\nVIP 10.0.0.100 is on no node\n" in render(body(coordinator=None, escalated=False))


@pytest.mark.parametrize("error", ["certificate: it does not accept our key", "closed by the peer"])
def test_form_is_not_suggested_while_the_missing_nodes_answer(error: str) -> None:
    link = {"connected": False, "answers": True, "rtt_ms": None, "error": error}
    core = core_status() | {"quorum": {"have": 1, "need": 2, "ok": False}, "coordinator": None}
    for row in core["nodes"][1:]:
        row["reachable"] = False
    text = render(body(replace(PROCESS, links={"beta": link, "gamma": link}), **core))
    assert "quorumdog form" not in text
    assert ("beta is running, but cannot work with alpha" in text) == ("key" in error)


def test_a_new_cluster_reports_that_it_waits_for_the_node_with_another_key() -> None:
    error = "certificate: it does not accept our key"
    link = {"connected": False, "answers": True, "rtt_ms": None, "error": error}
    core = core_status() | {"quorum": {"have": 2, "need": 2, "ok": True}, "coordinator": None}
    core |= {"memory": "amnesiac", "waiting_for": ["beta"], "may_form": True}
    core["nodes"][1]["reachable"] = False
    text = render(body(replace(PROCESS, links={"beta": link}), **core))
    assert "OUTAGE: alpha cannot vote until it has heard from beta\n" in text
    assert "beta is running, but cannot work with alpha" in text
    assert "quorumdog form" not in text


def test_a_pipe_gets_the_failover_verdict_in_one_line() -> None:
    why = "hook /usr/local/libexec/quorumdog/up: is not executable " * 3 + "here"
    said = with_beta(findings=(("cannot_escalate", why),))
    line = f"failover: NOT READY: beta cannot take over: {why}"
    assert line in render(said, is_piped=True).splitlines()
    assert max(map(len, render(said).splitlines())) <= WIDTH


def test_a_coordinator_that_cannot_be_replaced_is_healthy_but_has_no_failover() -> None:
    reply = body(votes=[{"alpha": 3, "beta": 2}])
    assert exit_code(reply) == 0
    assert "failover: unavailable: the other members have no quorum without alpha" in render(reply)
    assert "or set two_node" in render(reply)


def full_cluster(count: int = 1) -> dict[str, Any]:
    """Return a healthy status with PostgreSQL, checks, and `count` services and VIPs."""
    said = body()
    alpha, beta, _ = said["nodes"]
    alpha["postgresql"] = {"role": "primary", "timeline": 3}
    beta["postgresql"] = {"role": "asynchronous standby", "timeline": 3, "lag_bytes": 0}
    alpha["checks"] = beta["checks"] = {"disk": {"verdict": "up"}, "web": {"verdict": "up"}}
    alpha["last_served_at"], beta["last_served_at"] = NOW.isoformat(), MOVE.at
    nodes = {"alpha": {"state": "running"}, "beta": {"state": "stopped"}}
    service = {"state": "running", "where": "coordinator", "nodes": nodes}
    said["services"] = {"list": [service | {"name": f"pgbouncer{n or ''}"} for n in range(count)]}
    probes = [{"node": "beta", "target": x, "ok": True} for x in ("address", "postgresql")]
    vips = (f"10.0.0.{100 + n}/24" for n in range(count))
    said["vips"] = [{"address": address, "held": True, "probes": probes} for address in vips]
    return said


def test_postgresql_checks_and_services_are_columns() -> None:
    assert render(full_cluster()).splitlines()[3:] == [
        "  NODE   ADDRESS    STATE        POSTGRESQL            TIMELINE  LAG  CHECKS  SERVICES",
        "* alpha  10.0.0.11  COORDINATOR  primary               3         -    2 up    pgbouncer",
        "  beta   10.0.0.12  STANDBY      asynchronous standby  3         0 B  2 up    -",
        "  gamma  10.0.0.13  STANDBY      witness (only votes)  -         -    -       -",
        "",
        "VIP 10.0.0.100 is on alpha; probes from beta reach PostgreSQL's port",
        "failover: ready (beta)",
        "last move: beta -> alpha, 3 hours ago, by `quorumdog switchover` (kernel update)",
        "standbys: beta last served 3 hours ago",
    ]


@pytest.mark.parametrize("count", [1, 2, 3, 64])
def test_a_healthy_cluster_fits_12_lines_of_100_columns(count: int) -> None:
    text = piped(full_cluster(count))
    assert len(text.splitlines()) <= 12
    assert max(map(len, text.splitlines())) <= 100
    assert "TIMELINE" in text
    assert (f"{count} VIPs are on alpha" in text) == (f"{count} running" in text) == (count > 2)


@pytest.mark.parametrize(
    ("results", "clause"),
    [
        ([("address", True)], "; probes from beta get ARP replies"),
        ([("address", None)], ""),
        ([("80", True), ("80", None)], "; probes from beta reach port 80"),
        ([("80", True), ("80", False)], ""),
        (
            [("80", True), ("postgresql", True)],
            "; probes from beta reach PostgreSQL's port and port 80",
        ),
        ([("25", True), ("80", True), ("443", True)], "; probes from beta reach 3 services"),
    ],
)
def test_the_vip_line_claims_only_what_was_verified(results, clause) -> None:
    said = body()
    said["vips"][0]["probes"] = [
        {"node": "beta", "target": target, "ok": ok} for target, ok in results
    ]
    assert f"\nVIP 10.0.0.100 is on alpha{clause}\n" in render(said)


@pytest.mark.parametrize(
    ("instance", "cell"),
    [
        ({"state": "stopped", "barred_s": 60}, "pgbouncer (failed)"),
        ({"state": "stop_failed"}, "1 stop failed"),
        ({"state": "running", "syncing": True}, "pgbouncer (syncing)"),
    ],
)
def test_the_table_marks_a_service_that_is_not_simply_running(instance, cell) -> None:
    said = full_cluster()
    said["services"]["list"][0]["nodes"]["beta"] = instance
    assert render(said).splitlines()[5].endswith(cell)


@pytest.mark.parametrize("code", ReasonCode)
def test_the_last_move_is_one_plain_sentence(code: ReasonCode) -> None:
    text = render(body(move=replace(MOVE, reason=Reason(code, "operator"))))
    sentence = text.partition("last move: ")[2]
    assert sentence.startswith("beta -> alpha, 3 hours ago")
    assert not set("{_:") & set(sentence)


@pytest.mark.parametrize(
    ("text", "form", "is_removal"),
    [
        ("reworded", ReasonForm.REMOVAL, True),
        ("beta leaves the cluster", ReasonForm.PLAIN, False),
        ("beta leaves the cluster", ReasonForm.NONE, True),
        ("Bob leaves the cluster", ReasonForm.NONE, False),
    ],
)
def test_the_last_move_is_a_removal_by_its_form_or_else_by_its_text(text, form, is_removal) -> None:
    shown = render(body(move=replace(MOVE, reason=Reason(ReasonCode.SWITCHOVER, text, form))))
    assert ("because beta left the cluster" in shown) is is_removal


def test_the_first_election_is_not_a_move() -> None:
    assert "last move" not in render(body(move=replace(MOVE, former=None)))


@pytest.mark.parametrize(
    ("at", "text"),
    [
        (None, "no record of beta serving for 10 s (test with `quorumdog drill`)"),
        ("2025-12-03T06:00:00.000Z", "beta last served 30 days ago"),
        ("2026-01-02T06:30:01.000Z", "beta last served just now"),
        ("2027-01-01T00:00:00.000Z", "beta last served at 2027-01-01T00:00:00.000Z"),
        ("yesterday", "beta last served at an unknown time"),
    ],
)
def test_status_shows_when_each_standby_last_served(at, text) -> None:
    said = full_cluster()
    said["nodes"][1]["last_served_at"] = at
    assert render(said).endswith(f"\nstandbys: {text}")


def test_the_server_of_an_older_daemon_is_shown_below_the_table() -> None:
    said = body() | {"postgresql": {"role": "standby", "behind_bytes": 0}}
    assert render(said).endswith("\nPostgreSQL: a standby, 0 B behind")


def test_evidence_for_one_vip_is_not_claimed_for_another() -> None:
    said = full_cluster(2)
    said["vips"][1]["probes"] = [{"node": "beta", "target": "address", "ok": True}]
    assert render(said).splitlines()[8:10] == [
        "VIP 10.0.0.100 is on alpha; probes from beta reach PostgreSQL's port",
        "VIP 10.0.0.101 is on alpha; probes from beta get ARP replies",
    ]


def test_a_node_without_services_shows_those_of_its_peers() -> None:
    payloads = {"beta": '{"rows": {"db": ["promoted"], "web": ["stopped"]}}', "gamma": "{damaged"}
    assert " db (promoted)\n" in render(body(replace(PROCESS, runner_payloads=payloads)))


def test_the_cause_that_an_older_daemon_names_is_shown_once() -> None:
    said = with_beta(reachable=False, state=None, reason="silent")
    problem = {"node": "beta", "code": "unreachable", "text": "beta is not reachable"}
    said["failover"] = {"state": "not_ready", "problems": [problem | {"blocking": True}]}
    text = render(said)
    assert "\nfailover: NOT READY: beta is not reachable: silent\nremedy: " in text
    assert text.count("is not reachable") == 1


def test_many_vips_share_one_line_while_only_some_have_been_probed() -> None:
    said = full_cluster(64)
    said["vips"][0]["probes"] = []
    assert "64 VIPs are on alpha" in render(said).splitlines()


def test_a_missing_interface_is_one_problem_with_one_remedy() -> None:
    findings = (
        ("vip_link_down", "eth1 does not exist (VIP main)"),
        ("cannot_escalate", "VIP main 10.1.0.100/24 on eth1: there is no such interface"),
    )
    text = piped(with_beta(findings=findings))
    assert text.count("eth1") == text.count("eth1 does not exist") == 1


def test_the_remedy_for_an_unsafe_hook_is_not_part_of_the_cause() -> None:
    why = "hook /opt/ha/up: /opt/ha belongs to uid 33, who could change it; chown it to root"
    text = piped(with_beta(findings=(("cannot_escalate", why),)))
    assert "who could change it\nremedy: on beta, chown it to root" in text


@pytest.mark.parametrize("has_broken_hook", [False, True])
def test_a_failed_link_explains_a_failed_self_test_unless_a_hook_is_broken(has_broken_hook):
    findings = (("vip_link_down", "some words"), ("cannot_escalate", "other words"))
    fact = {"programs": [{"use": inspection.ProgramUse.POLLED}] * has_broken_hook}
    said = with_beta(findings=findings, facts={inspection.TOPIC: json.dumps(fact).encode()})
    codes = {one["code"] for one in said["failover"]["problems"]}
    assert ("cannot_escalate" in codes) is has_broken_hook

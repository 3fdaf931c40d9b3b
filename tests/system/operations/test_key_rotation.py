"""Key rotation on real nodes with separate key files, while a client polls the VIP."""

import base64
import json
import secrets
import shutil
from collections.abc import Iterator
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest

from harness import fork_server
from harness.cluster import SystemCluster, run_cluster
from tests.system.observers import MS, Scenario, scenario
from tests.system.operator_actions import VERB_S, is_back, quorumdog, restart
from watchdog import authkey
from watchdog.cli.demo.scenario import ASK_MS

PATIENT = ("--timeout", "30")


def key_file(cluster: SystemCluster, name: str) -> Path:
    """The `authkey_file` of a node."""
    return cluster.cluster.folder / name / "authkey"


@pytest.fixture
def three() -> Iterator[SystemCluster]:
    """Three nodes that record their elections."""
    with run_cluster(3, start=False, ask_every_ms=ASK_MS) as cluster:
        made = cluster.cluster
        for name in cluster.names:
            file = shutil.copy(made.folder / "authkey", key_file(cluster, name))
            made.config(name).write_text(made.layout.text(file, made.folder / name))
            cluster.start(name, "--record", str(made.folder / name / "data" / "recording"))
        yield cluster


def key(cluster: SystemCluster, name: str, *words: str, code: int = 0) -> str:
    """Type `quorumdog key ...` on a node. Returns its output, or its error if one is expected."""
    argv = cluster.cluster.command(
        name, "key", *words, "--config", str(cluster.cluster.config(name))
    )
    done = fork_server.run(argv, timeout=VERB_S)
    print(f"{name}# key", *words, f"\n{done.stdout}{done.stderr}")
    assert done.returncode == code
    return done.stderr if code else done.stdout


def wait_for_keys(run: Scenario, used: str, old: str | None) -> None:
    """Wait until all nodes have these keys and are connected."""

    def has_them(name: str) -> bool:
        body = run.cluster.cluster.status(name)
        return bool(body) and (body["key"]["used"], body["key"]["old"]) == (used, old)

    run.wait("all have the keys", lambda: all(map(has_them, run.cluster.names)))
    run.cluster.wait_healthy()


def wait_for_alarms(cluster: SystemCluster, name: str, wanted: dict[str, list[str]]) -> None:
    """Wait until the status of node `name` shows exactly these alarms, by node."""

    def shown() -> dict[str, list[str]] | None:
        body = cluster.cluster.status(name)
        return body and {row["name"]: row["alarms"] for row in body["nodes"] if row["alarms"]}

    cluster.wait(f"the alarms {wanted}", lambda: shown() == wanted, 20)


def crash(run: Scenario, name: str) -> None:
    """Kill a node process, and wait until the next one follows the coordinator."""
    before = run.states(name).count("STANDBY")
    run.cluster.kill(name)
    run.wait("it is a standby again", lambda: run.states(name).count("STANDBY") > before)


def expect_no_outage(run: Scenario) -> None:
    """Check that the VIPs have stayed, and that the client got its answers from one node."""
    run.stays_calm(run.leader)
    assert run.changes() == []
    assert run.states(run.leader) == []
    seen = run.cluster.observations()
    answers = [one for one in seen if one["kind"] == "answer" and one["t"] > run.begin]
    assert {one["node"] for one in answers} == {run.leader}
    gap_ns = max(later["t"] - one["t"] for one, later in pairwise(answers))
    print(f"{len(answers)} answers, at most {gap_ns / MS:.0f} ms apart")


def test_the_key_is_replaced_while_the_vip_stays(three: SystemCluster) -> None:
    """Afterwards exit releases work, no file shows a key, and the old key file stays gone."""
    with scenario(three) as run:
        first, second = run.others
        old = key_file(three, first).read_bytes()
        used = json.loads(key(three, first, "rotate", "--json", *PATIENT))["used"]
        wait_for_keys(run, used, authkey.fingerprint(old))
        assert "run `quorumdog key retire`" in quorumdog(three, second, "status").stdout
        assert "key save` on alpha, beta, gamma" in key(three, second, "retire", *PATIENT)
        for name in three.names:
            key(three, name, "save")
        (new,) = {key_file(three, name).read_bytes() for name in three.names}
        assert authkey.fingerprint(new) == used == three.status(first)["authkey_fingerprint"]
        run.wait("all have saved", lambda: not three.status(first)["key"]["unsaved"])
        reloaded = quorumdog(three, run.leader, "reload")
        assert (reloaded.returncode, "restart" in reloaded.stdout) == (0, False), reloaded
        assert not any("peer_refused" in run.log(name) for name in three.names)
        expect_no_outage(run)

        three.kill(run.leader)
        run.wait("its will counts", lambda: three.status(first)["datagrams"]["wills"] > 0)
        wait_for_keys(run, used, None)
        run.wait("it knows of the save", lambda: not three.status(run.leader)["key"]["unsaved"])
        restart(three, run.leader)
        run.wait("it is back", partial(is_back, three, run.leader))
        run.wait("it has read the file", lambda: not three.status(first)["key"]["unsaved"])
        key_file(three, run.leader).write_bytes(old)
        wait_for_alarms(three, first, {run.leader: ["KEY_FILE_OUTDATED"]})
        assert "has a retired key" in three.status(run.leader)["alarms"][0]["text"]
        key(three, run.leader, "save")
        assert key_file(three, run.leader).read_bytes() == new
        assert three.status(run.leader)["alarms"] == []
        key_file(three, run.leader).write_bytes(old)
        restart(three, run.leader)
        run.wait("it refuses the file", lambda: "was retired" in run.log(run.leader))
    for name in three.names:
        three.stop(name)
    forms = (new, new.hex().encode(), base64.b64encode(new), repr(new)[2:-1].encode())
    for path in three.cluster.folder.rglob("*"):
        if path.is_file() and path.name != "authkey":
            assert not any(form in path.read_bytes() for form in forms), path


def test_a_rotation_waits_for_a_member_and_survives_crashes(three: SystemCluster) -> None:
    """The others crash while it waits. Then a standby crashes at each stage, and nothing moves."""
    with scenario(three) as run:
        away = run.others[0]
        three.stop(away)
        said = key(three, run.leader, "rotate", "--timeout", "1", code=1)
        assert f"{away} is not reachable" in said
        run.wait("the log says so", lambda: "key_rotation_waits" in run.log(run.leader))
        keys = three.status(run.leader)["key"]
        three.kill(run.others[1])
        three.kill(run.leader)
        three.start(away)
        wait_for_keys(run, keys["new"], keys["used"])
    with scenario(three) as run:
        first, second = run.others
        crash(run, first)
        three.wait_healthy()
        three.stop(second)
        assert f"may lock out {second}" in key(three, first, "retire", code=1)
        key(three, first, "retire", "--force", *PATIENT)
        three.start(second)
        wait_for_keys(run, keys["new"], None)
        crash(run, first)
        wait_for_keys(run, keys["new"], None)
        expect_no_outage(run)


def test_a_member_that_was_locked_out_joins_with_the_saved_file(three: SystemCluster) -> None:
    """As a new machine does. It takes part in the next rotation."""
    with scenario(three) as run:
        away = run.others[0]
        three.stop(away)
        key(three, run.leader, "rotate", "--timeout", "0", code=1)
        run.wait("one lacks it", lambda: three.status(run.leader)["key"]["locked_out"] == [away])
        assert f"locked out: {away}" in key(three, run.leader, "retire", "--force", *PATIENT)
        three.start(away)
        run.wait("it is refused", lambda: "kind=wrong_key" in run.log(away))
        key(three, run.leader, "save")
        shutil.copy(key_file(three, run.leader), key_file(three, away))
        restart(three, away)
        three.wait_healthy()
        assert "All members use the new key" in key(three, away, "rotate", *PATIENT)
        expect_no_outage(run)


def test_files_that_would_not_survive_a_restart_raise_alarms(three: SystemCluster) -> None:
    """They survive the node process, and end at a reload, at `key save`, or by themselves."""
    with scenario(three) as run:
        first, second = run.others
        config = three.cluster.config(first)
        text, good = config.read_text(), key_file(three, first).read_bytes()
        config.write_text(f"{text}[check")
        key_file(three, second).write_bytes(foreign := secrets.token_bytes(32))
        key_file(three, run.leader).chmod(0o644)
        alarms = {name: ["KEY_FILE_OUTDATED"] for name in three.names}
        wait_for_alarms(three, second, alarms | {first: ["CONFIG_FILE_INVALID"]})
        crash(run, first)
        wait_for_alarms(three, first, alarms | {first: ["CONFIG_FILE_INVALID"]})

        key_file(three, run.leader).chmod(0o600)
        config.write_text(text)
        assert quorumdog(three, first, "reload").returncode == 0
        assert three.status(first)["alarms"] == []
        said = quorumdog(three, second, "reload").stdout
        assert "the running daemon does not use" in " ".join(said.split())
        key(three, second, "save")
        assert three.status(second)["alarms"] == []
        assert key_file(three, second).read_bytes() == good
        assert Path(f"{key_file(three, second)}.replaced").read_bytes() == foreign
        key_file(three, second).write_bytes(another := secrets.token_bytes(32))
        key(three, second, "save")
        assert Path(f"{key_file(three, second)}.replaced").read_bytes() == foreign
        assert Path(f"{key_file(three, second)}.replaced.1").read_bytes() == another
        key_file(three, second).unlink()
        key(three, second, "save")
        assert key_file(three, second).read_bytes() == good
        wait_for_alarms(three, first, {})
        assert run.changes() == []

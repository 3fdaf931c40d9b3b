"""Promotion with three daemons, and an OCF agent whose instances lose their data when they stop."""

import os
import signal

import pytest

from harness.processes import put_script
from harness.safety import expect_safe
from tests.system.operator_actions import quorumdog
from tests.system.services.managed import managed

AGENT = r"""
set +e
own=$(dirname "$0")/db
runs() { grep -qs '^State:.[RSD]' "/proc/$(cat "$own.pid" 2>/dev/null || echo 0)/status"; }
case $1 in
meta-data)
    echo '<resource-agent name="db"><parameters/><actions>'
    printf '<action name="%s" timeout="100s"/>\n' start stop monitor promote demote notify
    echo '</actions></resource-agent>' ;;
start)
    rm -f "$own.promoted"; : > "$own.memory"
    setsid sleep 600 > /dev/null 2>&1 &
    echo $! > "$own.pid" ;;
stop) runs && kill "$(cat "$own.pid")"; rm -f "$own.pid" ;;
monitor) runs || exit 7; [ -e "$own.promoted" ] && exit 8 ;;
promote) : > "$own.promoted" ;;
demote) rm -f "$own.promoted" ;;
notify)
    source=$(echo ${OCF_RESKEY_CRM_meta_notify_promote_uname:-})
    event=$OCF_RESKEY_CRM_meta_notify_type-$OCF_RESKEY_CRM_meta_notify_operation
    if [ "$event" = post-promote ] && [ "$source" != "$QUORUMDOG_NODE" ]; then
        while [ -e "$own.slow_sync" ]; do sleep 0.05; done
        cat "$(dirname "$0")/../$source/db.memory" > "$own.memory"
    fi ;;
esac
exit 0
"""
TABLE = """
[service.db]
agent = "ocf:{home}/db"
pid_file = "{home}/db.pid"
restarts = 100
"""


@pytest.fixture(scope="module")
def shared_lab():
    def install(lab):
        for name in lab.cluster.names:
            put_script(lab.file(name, "db"), AGENT)

    with managed(TABLE, before_start=install) as lab:
        yield lab


@pytest.fixture
def lab(shared_lab):
    """A cluster whose instances all have the same write."""
    lab = shared_lab
    wait_complete(lab)
    for name in lab.cluster.names:
        lab.file(name, "db.memory").write_text("confirmed")
    yield lab
    for name in lab.cluster.names:
        print(f"--- {name}", lab.log(name), sep="\n")
        lab.file(name, "db.slow_sync").unlink(missing_ok=True)


def wait_complete(lab):
    """Wait until both replicas could take over. Return the promoted node and the replicas."""
    found = []

    def poll():
        for name in lab.cluster.names:
            if lab.row(name, "db").get("state") == "promoted":
                found[:] = [name, *lab.status(name).get("failover", {}).get("candidates", ())]
                rows = [lab.row(other, "db") for other in found[1:]]
                return [(x.get("state"), x.get("syncing")) for x in rows] == [
                    ("running", False)
                ] * 2
        return False

    lab.wait(poll)
    return found


def expect_data(lab):
    wait_complete(lab)
    found = [lab.file(name, "db.memory").read_text() for name in lab.cluster.names]
    expect_safe(found == ["confirmed"] * 3, f"a confirmed write was lost: {found}")


def make_syncing(lab, leader, node):
    lab.file(node, "db.slow_sync").touch()
    lab.kill(node, "db")
    lab.wait(lambda: lab.view(leader)["list"][0]["nodes"][node]["syncing"])
    lab.wait(lambda: node not in lab.status(leader)["failover"]["candidates"])


def test_a_short_interruption_of_all_links_keeps_the_data(lab):
    leader, *replicas = wait_complete(lab)
    for name in lab.cluster.names:
        lab.cluster.cut(name)
    lab.wait(lambda: lab.row(leader, "db").get("state") == "stopped")
    for name in lab.cluster.names:
        lab.cluster.heal(name)
    assert wait_complete(lab)[0] in replicas
    expect_data(lab)


@pytest.mark.parametrize("move", ["switchover", "crash"])
def test_a_syncing_replica_is_passed_over(lab, move):
    leader, syncing, complete = wait_complete(lab)
    make_syncing(lab, leader, syncing)
    if move == "switchover":
        refused = quorumdog(lab.cluster, leader, "switchover", "--to", syncing)
        assert refused.returncode == 1
        assert f"db is still syncing on {syncing}" in " ".join(refused.stderr.split())
        lab.command(leader, "switchover")
    else:
        lab.kill(leader, "db")
    lab.wait(lambda: lab.row(complete, "db").get("state") == "promoted")
    lab.file(syncing, "db.slow_sync").unlink()
    expect_data(lab)


def test_a_replica_stays_complete_while_its_runner_restarts(lab):
    leader, syncing, complete = wait_complete(lab)
    make_syncing(lab, leader, syncing)
    lab.file(complete, "db.slow_sync").touch()  # only its stored rank can show that it has the data
    os.kill(lab.cluster.helper_pid(complete, b"watchdog.resources.services"), signal.SIGKILL)
    lab.kill(leader, "db")
    lab.wait(lambda: lab.row(complete, "db").get("state") == "promoted")
    for name in (syncing, complete):
        lab.file(name, "db.slow_sync").unlink()
    expect_data(lab)


def test_check_says_that_the_lag_of_this_agent_cannot_be_measured(lab):
    checked = quorumdog(lab.cluster, lab.cluster.names[0], "check")
    assert "lag of [service.db] cannot be measured" in checked.stdout

"""keepalived's notify scripts: compared with a real keepalived, and under faults."""

import os
import re
import signal
from contextlib import contextmanager

import pytest

from harness.cluster import run_cluster
from tests.system.network.test_external import cloud_cluster, expect_serving
from tests.system.operator_actions import quorumdog, switch_over
from watchdog.cli.demo.lab import VIP
from watchdog.cli.demo.scenario import RunningNode
from watchdog.guardian.programs import processes
from watchdog.system import libc

PRIORITIES = {"alpha": 110, "beta": 100}
COMMANDS = {
    "notify_master": "{shared}/record {home}/own master 'two words' $HOME",
    "notify_backup": "sh {shared}/record {home}/own backup a'b c'd",
    "notify_fault": "{shared}/record {home}/own fault ; *",
    "notify_stop": "{shared}/record {home}/own stop",
    "notify": "{shared}/record {home}/generic",
}
RECORD = f"""#!/bin/sh
file=$1; shift
echo "$(printf '[%s]' "$@") vips=$(ip -o address show to {VIP} | wc -l) uid=$(id -u)" >> $file
"""
KEEPALIVED = """global_defs {{
    script_user root
}}
vrrp_script fault {{
    script "/usr/bin/test -e {home}/well"
    interval 1
}}
vrrp_instance VI_1 {{
    interface {interface}
    virtual_router_id 9
    priority {priority}
    virtual_ipaddress {{
        {vip}/24
    }}
    track_script {{
        fault
    }}
    {commands}
}}
"""
CHECK = """[check.fault]
command = ["/usr/bin/test", "-e", "{home}/well"]
every = "1s"
timeout = "1s"
fails = 1
rises = 1
"""
TABLE = '[notify.VI_1]\nsandbox = false\ntimeout = "60s"\n'
BLOCKING = """#!/bin/sh
cd $1
echo $4 >> begun
[ -e daemon ] || { touch daemon
    while echo && [ -e daemon ]; do sleep 0.5; done & echo $! >daemon; }
while [ -e block ]; do sleep 0.1; done
echo $4 >> done
"""


def lines(cluster, name, file):
    path = cluster.home(name) / file
    return path.read_text().splitlines() if path.exists() else []


def wait_state(cluster, name, state, file="generic"):
    cluster.wait(
        f"{state} on {name}", lambda: state in "".join(lines(cluster, name, file)[-1:]), 60
    )


def install(cluster, text):
    (cluster.folder / "record").write_text(text)
    (cluster.folder / "record").chmod(0o755)


@contextmanager
def pair_and_witness():
    tables = CHECK + TABLE + "".join(f'{key} = "{text}"\n' for key, text in COMMANDS.items())
    nodes = {name: f"priority = {number}" for name, number in PRIORITIES.items()}
    with run_cluster(
        start=False,
        vips=(f"{VIP}/24",),
        tables=tables,
        nodes=nodes | {"gamma": 'role = "witness"'},
        cluster='failback = "auto"\nfailback_delay = "1s"',
        timing="relaxed",  # as patient as keepalived
    ) as cluster:
        install(cluster, RECORD)
        for name in PRIORITIES:
            (cluster.home(name) / "well").touch()
        yield cluster


def start_keepalived(cluster, name):
    """Run it in the place of the node's daemon, so that the cluster stops it."""
    home = cluster.home(name)
    commands = "\n".join(f'{key} "{text}"' for key, text in COMMANDS.items())
    (home / "keepalived.conf").write_text(
        KEEPALIVED.format(
            home=home,
            interface=re.search(r'interface = "(.*?)"', cluster.cluster.config(name).read_text())[
                1
            ],
            priority=PRIORITIES[name],
            vip=VIP,
            commands=commands.format(shared=cluster.folder, home=home),
        )
    )
    argv = ["keepalived", "-nlP", f"-f{home}/keepalived.conf", f"-p{home}/k1", f"-r{home}/k2"]
    command = cluster.lab.command(name, argv)
    cluster.cluster.running[name] = RunningNode(command, cluster.cluster.log(name), {})


def fail_recover_and_stop(cluster):
    """Return what the scripts have recorded, and the modes of the files that they created."""

    def wait(**states):
        for name, state in states.items():
            wait_state(cluster, name, state)
            wait_state(cluster, name, state.lower(), "own")

    wait(alpha="MASTER", beta="BACKUP")
    (cluster.home("alpha") / "well").unlink()
    wait(alpha="FAULT", beta="MASTER")
    (cluster.home("alpha") / "well").touch()
    wait(alpha="MASTER", beta="BACKUP")
    cluster.stop("alpha", 30)
    wait(alpha="STOP", beta="MASTER")
    cluster.stop("beta", 30)
    wait(beta="STOP")
    recorded = {}
    for name in PRIORITIES:
        for file in ("own", "generic"):
            path = cluster.home(name) / file
            recorded[name, file] = lines(cluster, name, file), path.stat().st_mode
            path.unlink()
    return recorded


def test_scripts_get_the_same_calls_as_from_a_real_keepalived_pair():
    with pair_and_witness() as cluster:
        cluster.start("alpha")
        wait_state(cluster, "alpha", "BACKUP")
        cluster.start("beta")
        cluster.start("gamma")
        ours = fail_recover_and_stop(cluster)
        cluster.expect_one_holder()
        assert not lines(cluster, "gamma", "generic")
        cluster.stop("gamma")

        cluster.may_hold = None  # VRRP has two holders for a moment when it preempts
        start_keepalived(cluster, "alpha")
        wait_state(cluster, "alpha", "MASTER")
        start_keepalived(cluster, "beta")
        assert ours == fail_recover_and_stop(cluster)
    assert ours["alpha", "generic"][0] == [
        f"[INSTANCE][VI_1][{state}][110] vips={int(state == 'MASTER')} uid=0"
        for state in ("BACKUP", "MASTER", "FAULT", "BACKUP", "MASTER", "STOP")
    ]


def test_a_coordinator_is_not_master_while_keepalived_still_has_the_vip():
    with pair_and_witness() as cluster:
        start_keepalived(cluster, "alpha")
        cluster.start("beta")
        cluster.start("gamma")
        wait_state(cluster, "alpha", "MASTER")
        cluster.wait("form", lambda: not quorumdog(cluster, "beta", "form", "--yes").returncode, 60)
        cluster.wait("the conflict", lambda: "VIP_CONFLICT" in cluster.log("beta"), 60)
        cluster.stop("alpha", 30)
        del cluster.cluster.running["alpha"]
        wait_state(cluster, "beta", "MASTER")
        assert lines(cluster, "beta", "generic") == [
            "[INSTANCE][VI_1][BACKUP][100] vips=0 uid=0",
            "[INSTANCE][VI_1][MASTER][100] vips=1 uid=0",
        ]


@pytest.mark.parametrize("cgroups", [False, True])
def test_the_last_state_is_right_after_every_fault_and_daemons_survive(cgroups):
    tables = '[hooks]\nescalation = "/bin/true"\n'
    with run_cluster(vips=(), tables=tables, cgroups=cgroups) as cluster:
        install(cluster, BLOCKING)
        name = cluster.wait_healthy(90)
        home, file = cluster.home(name), cluster.cluster.config(name)
        plain = file.read_text()

        def reload(text):
            file.write_text(plain + text)
            return quorumdog(cluster, name, "reload").returncode

        def expect(*states):
            cluster.wait(str(states), lambda: len(lines(cluster, name, "done")) >= len(states), 60)
            assert lines(cluster, name, "begun") == lines(cluster, name, "done") == [*states]
            (home / "begun").unlink()
            (home / "done").unlink()

        def lead():
            if cluster.wait_healthy(90) != name:
                switch_over(cluster, name, "--wait", to=name, seconds=30)

        table = f'\n{TABLE}master_timeout = "60s"\nnotify = "{cluster.folder}/record {home}"\n'
        assert reload(table.replace("/record", "/missing")) != 0
        assert reload(table) == 0
        expect("MASTER")
        daemon = libc.pidfd_open(int((home / "daemon").read_text()))
        assert reload(table.replace("60s", "59s")) == 0
        os.kill(cluster.helper_pid(name, b"watchdog.scripts"), signal.SIGKILL)
        expect("MASTER")

        cluster.kill(name, "node")
        expect("FAULT", "BACKUP")
        lead()
        expect("MASTER")
        frozen = "guardian" if cgroups else "node"
        cluster.freeze(name, frozen)
        wait_state(cluster, name, "FAULT", "done")
        cluster.thaw(name, frozen)
        expect("FAULT", "BACKUP")

        (home / "block").touch()
        lead()
        wait_state(cluster, name, "MASTER", "begun")
        cluster.kill(name, "guardian")
        cluster.cluster.running[name].wait(30)
        cluster.wait_coordinator(other_than=name)
        cluster.start(name)
        lead()
        os.kill(cluster.guardian_pid(name), signal.SIGTERM)
        cluster.wait_coordinator(other_than=name)
        assert lines(cluster, name, "begun") == ["MASTER"]
        assert cluster.cluster.running[name].exit_code is None
        (home / "block").unlink()
        assert cluster.cluster.running[name].wait(60) == 0
        expect("MASTER", "FAULT", "BACKUP", "STOP")

        assert not processes.has_exited(daemon)
        (home / "daemon").write_text("")
        libc.pidfd_send_signal(daemon, signal.SIGKILL)
        os.close(daemon)
        cluster.start(name)
        expect("BACKUP")
        runner = libc.pidfd_open(cluster.helper_pid(name, b"watchdog.scripts"))
        assert reload("") == 0
        cluster.wait("the runner exits", lambda: processes.has_exited(runner), 30)
        os.close(runner)
        assert not lines(cluster, name, "begun")


def test_master_waits_for_an_external_address_and_outlasts_its_correction():
    table = f'address = "www.example.com"\n{TABLE}notify = "{COMMANDS["notify"]}"'
    with cloud_cluster(table) as (cluster, cloud):
        install(cluster, "#!/bin/sh\necho $4 >> $1")
        cloud.is_slow = True
        cluster.cluster.start_all()
        cluster.wait("the claim", lambda: cloud.requested, 60)
        name = cloud.requested
        wait_state(cluster, name, "BACKUP")
        expect_serving(cluster, name, 503)
        assert lines(cluster, name, "generic") == ["BACKUP"]
        cloud.holder, cloud.is_slow = name, False
        wait_state(cluster, name, "MASTER")
        cloud.holder = "nobody"
        cluster.wait("the correction", lambda: cloud.holder == name, 60)
        cluster.stop(name, 30)
        assert lines(cluster, name, "generic") == ["BACKUP", "MASTER", "STOP"]


def test_a_slow_notify_backup_does_not_hold_up_the_next_master():
    table = 'notify_backup = "{shared}/record {home}"\nnotify_master = "touch {home}/master"\n'
    with run_cluster(start=False, tables=TABLE + table) as cluster:
        install(cluster, "#!/bin/sh\nwhile [ -e $0 ]; do sleep 0.1; done")
        cluster.cluster.start_all()
        try:
            first = cluster.wait_healthy(90)
            cluster.kill(first, "node")
            home = cluster.home(cluster.wait_coordinator(other_than=first))
            cluster.wait("notify_master", (home / "master").exists, 20)
        finally:
            (cluster.folder / "record").unlink()


def test_scripts_that_restart_the_service_move_nothing_but_its_failure_still_does():
    script = '["{shared}/record", "{home}"]'
    tables = CHECK.replace('every = "1s"\ntimeout = "1s"', 'every = "500ms"\ntimeout = "500ms"')
    tables += f"[hooks]\nescalation = {script}\n{TABLE}notify = {script}\n"
    with run_cluster(start=False, tables=tables) as cluster:
        install(cluster, "#!/bin/sh\ncd $1; rm -f well; sleep 1.2; touch well; echo $4 >> generic")
        cluster.cluster.start_all()
        name = cluster.wait_healthy(90)
        wait_state(cluster, name, "MASTER")
        assert "check_down" not in cluster.log(name).partition("event=check_up")[2]
        (cluster.home(name) / "well").unlink()
        cluster.wait("the failure", lambda: lines(cluster, name, "generic")[-1] != "MASTER", 30)
        cluster.wait_coordinator(other_than=name)


def test_the_coordinators_check_waits_for_the_service_that_notify_master_starts():
    tables = f'{CHECK}when = "escalated"\n{TABLE}notify_master = "{{shared}}/record {{home}}"\n'
    with run_cluster(start=False, tables=tables) as cluster:
        install(cluster, "#!/bin/sh\nsleep 0.5; touch $1/well")
        cluster.cluster.start_all()
        name = cluster.wait_healthy(90)
        cluster.wait("the verdict", lambda: "event=check_up" in cluster.log(name), 30)
        assert "check_down" not in cluster.log(name)

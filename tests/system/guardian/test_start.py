"""Guardian start-up: locks, leftovers of an earlier guardian, and refused configurations."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import open_to_other_users
from tests.system.guardian.bench import VIP, VIP6, Bench, ip, is_alive, wait_for
from tests.system.guardian.test_hooks import PATIENT_TIMING, TIMING, hook
from watchdog.child.packets import HookEnded


def test_a_second_guardian_with_the_same_vip_is_refused(bench: Bench) -> None:
    """Its directories and its cluster are its own, so it would take the VIP for a leftover."""
    bench.start()
    node = bench.node()
    node.greet()
    node.escalate(epoch=1)
    first, folder = bench.process, bench.folder
    bench.start(data_dir=str(folder / "data2"), run_dir=str(folder / "run2"))
    assert bench.process
    for _ in range(400):
        if bench.process.poll() is not None:
            break
        node.keep_on(epoch=1, seconds=0.05)
    assert bench.process.poll() == 1
    bench.wait_logged(f"another quorumdog on this machine has the VIP {VIP}")
    assert bench.has_all_vips()
    bench.process = first


@pytest.mark.parametrize(
    ("shared", "expected"), [("data", "pid {} holds"), ("run", "is used by pid {} with")]
)
def test_a_second_guardian_on_the_same_directory_is_refused(
    bench: Bench, shared: str, expected: str
) -> None:
    """It names the first one, changes nothing, and exits."""
    bench.start()
    node = bench.node()
    node.greet()
    node.escalate(epoch=1)
    first = bench.process
    assert first
    other = "run" if shared == "data" else "data"
    bench.start(**{f"{other}_dir": str(bench.folder / "another")})
    assert bench.process
    for _ in range(400):
        if bench.process.poll() is not None:
            break
        node.keep_on(epoch=1, seconds=0.05)
    assert bench.process.poll() == 1
    bench.process = first
    bench.wait_logged(expected.format(first.pid))
    assert node.extend(epoch=1)
    assert bench.has_all_vips()


@pytest.mark.parametrize("is_watched", [True, False])
@pytest.mark.parametrize("has_cgroup", [True, False])
def test_leftovers_of_a_killed_guardian_are_removed_and_its_hook_is_run(
    bench: Bench, *, is_watched: bool, has_cgroup: bool
) -> None:
    """G8: the sentinel removes everything. If it cannot, the next start does."""
    bench.hides_cgroups = not has_cgroup
    out, pid = bench.folder / "down", bench.folder / "pid"
    hooks = {
        "escalation": hook(bench, "up", f"sleep 60 & echo $! > {pid}\n"),
        "de_escalation": hook(bench, "down.sh", f"echo down >> {out}\n"),
    }
    bench.start(hooks=hooks, timing_ms=PATIENT_TIMING)
    node = bench.node()
    node.greet()
    node.escalate(epoch=9)
    assert node.hear(HookEnded).ok
    assert bench.process
    os.kill(node.pid, signal.SIGSTOP)
    sentinel = bench.sentinel_pid
    assert sentinel, "signalling 0 would stop the tests themselves"
    if not is_watched:
        os.kill(sentinel, signal.SIGSTOP)
    bench.process.kill()
    bench.process.wait()
    if is_watched:
        bench.wait_off()
        wait_for("the hook's process ended", lambda: not is_alive(int(pid.read_text())))
        wait_for("the sentinel ended", lambda: not is_alive(sentinel))
        assert not out.exists(), "a hook is the guardian's to run"
    else:
        assert bench.has_vip()
    bench.start(hooks=hooks, timing_ms=PATIENT_TIMING)
    successor = bench.node()
    welcome = successor.greet()
    assert (welcome.last_epoch, welcome.off_clean) == (9, True)
    assert not bench.has_vip()
    assert out.read_text() == "down\n"
    wait_for("the hook's process ended", lambda: not is_alive(int(pid.read_text())))
    assert not is_alive(node.pid), "the orphan held node.lock"
    assert not is_alive(sentinel)
    assert bench.logged("orphan_killed") != is_watched


def test_if_one_vip_exists_already_none_is_added(bench: Bench) -> None:
    """One of two VIPs would be worse than none."""
    bench.start()
    node = bench.node()
    node.greet()
    ip("-n", bench.inside, "addr", "add", f"{VIP6}/64", "dev", "v0", "nodad")
    s = node.open_round()
    node.n += 1
    node.say(bench.escalate_packet(node, s))
    wait_for("refused", lambda: bench.logged("already there"))
    bench.wait_off()


def test_a_missing_interface_is_named(bench: Bench) -> None:
    """A warning at the start, and the reason if the escalation fails."""
    vip = {"name": "db", "address": VIP, "prefix": 24, "family": 4, "interface": "nosuch0"}
    bench.start(vips=[vip])
    node = bench.node()
    node.greet()
    bench.wait_logged("no such interface")
    s = node.open_round()
    node.n += 1
    node.say(bench.escalate_packet(node, s))
    wait_for("failed", lambda: bench.logged("vip_failed"))


def test_a_forbidden_scheduling_class_is_refused_with_remedies(bench: Bench) -> None:
    """Never with another class: the timing of the other nodes relies on it."""
    file = bench.write_plan(vips=[], scheduling="rt")
    launcher = Path(__file__).with_name("launcher.py")
    words = ["setpriv", "--bounding-set=-sys_nice", "prlimit", "--rtprio=0", sys.executable, "-I"]
    done = subprocess.run(
        [*words, launcher, file, "relay", "socket"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 2, done.stderr
    assert "CAP_SYS_NICE" in done.stderr
    assert "cluster.scheduling" in done.stderr


@pytest.mark.parametrize("missing", ["net_admin", "net_raw"])
def test_vips_are_refused_without_the_privilege_to_move_them(bench: Bench, missing: str) -> None:
    """At the start, not at the first failover."""
    words = ["setpriv", f"--bounding-set=-{missing}", sys.executable, "-I"]
    launcher = Path(__file__).with_name("launcher.py")
    done = subprocess.run(
        [*words, launcher, bench.write_plan(), "relay", "socket"],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 2, done.stderr
    assert f"CAP_{missing.upper()}" in done.stderr
    assert "leave [vip] out" in done.stderr


def test_a_witness_needs_no_privileges(bench: Bench) -> None:
    """It has no VIP, no hook and no real-time class."""
    bench.unprivileged = True
    bench.start(vips=[], witness=True)
    node = bench.node()
    assert node.greet().off_clean
    assert bench.stop() == 0


def test_with_rt_the_node_runs_below_the_guardian_and_hooks_with_the_normal_class(
    bench: Bench,
) -> None:
    """A hook that inherits SCHED_RR could block the machine."""
    out = bench.folder / "class"
    argv = hook(bench, "chrt", f"chrt -p $$ > {out}\n")
    bench.start(scheduling="rt", hooks={"escalation": argv}, timing_ms=TIMING)
    node = bench.node()
    wait_for("its start is logged", lambda: bench.logged("node_started"))
    assert os.sched_getscheduler(node.pid) == os.SCHED_OTHER, "its imports would stop the service"
    node.greet()
    assert bench.process
    assert os.sched_getscheduler(bench.process.pid) & ~os.SCHED_RESET_ON_FORK == os.SCHED_RR
    assert os.sched_getparam(bench.process.pid).sched_priority == 10
    assert os.sched_getscheduler(node.pid) == os.SCHED_RR
    assert os.sched_getparam(node.pid).sched_priority == 9
    node.escalate(epoch=1)
    assert node.hear(HookEnded).ok
    assert "SCHED_OTHER" in out.read_text()


def test_the_node_drops_to_its_user_when_that_user_can_read_the_code(bench: Bench) -> None:
    """Otherwise it keeps the guardian's privileges, and the log says so.

    A node that does not start is worse.
    """
    open_to_other_users(bench.folder)
    (bench.folder / "relay").chmod(0o666)
    bench.start(user="nobody", data_dir="/run/quorumdog-test/data", run_dir="/run/quorumdog-test")
    try:
        node = bench.node()
        node.greet()
        assert node.uid == 65534 or bench.logged("privileges_kept")
    finally:
        bench.stop()
        subprocess.run(["rm", "-r", "/run/quorumdog-test"], check=True)


def test_an_unreadable_key_is_refused(bench: Bench) -> None:
    """The error gives the cause and the remedy."""
    bench.start(authkey_file="/nonexistent/authkey")
    assert bench.process
    assert bench.process.wait(10) == 2
    bench.wait_logged("quorumdog key gen")

"""`quorumdog demo` as a user runs it: it ends by itself, reports the truth, and leaves nothing.

A planted second holder proves that the demo can fail, and SIGINT at five moments that it always
cleans up. It also runs with the restrictions that newcomers have.
"""

import json
import os
import shlex
import shutil
import signal
import socket
import stat
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from harness.deadlines import expect_no_timeout
from harness.safety import SafetyViolation
from tests.integration.namespaces import private_network
from tests.newcomer import NEWCOMERS, WITH_DOCKER_CAPABILITIES
from tests.support import REPOSITORY
from watchdog.cli.demo.observer import read_journal
from watchdog.cli.demo.scenario import PORT
from watchdog.cli.demo.timeline import holders, outages

DEMO = [sys.executable, "-I", "-m", "watchdog", "demo"]
PLANTED = "--plant-two-holders"
SECONDS_MAX = 100
AS_A_USER = ["unshare", "--user", "--map-user=1000", "--map-group=1000"]
WITHOUT_NAMESPACES = """
ip link set lo up && echo 0 > /proc/sys/user/max_user_namespaces &&
exec setpriv --inh-caps=-all --ambient-caps=-all "$@"
"""

STRANGER = 12345
AS_A_STRANGER = f"""
set -eu
closed=$1; shift
mount -t tmpfs none "$0"
for folder in $closed; do
    upper=$(mktemp -d -p "$0") work=$(mktemp -d -p "$0")
    mount -t overlay overlay -o "lowerdir=$folder,upperdir=$upper,workdir=$work" "$folder"
    chmod 755 "$folder"
done
exec setpriv --reuid={STRANGER} --regid={STRANGER} --clear-groups "$@"
"""


@dataclass(frozen=True)
class Leftovers:
    """What a demo has left behind. Other demos may run on this machine at the same time."""

    namespaces: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    processes: tuple[str, ...] = ()


NOTHING = Leftovers()


@pytest.fixture
def folder() -> Iterator[Path]:
    """The directory for the demo's files. Its path is short, because it contains sockets."""
    made = Path(tempfile.mkdtemp(prefix="qt-"))
    yield made
    shutil.rmtree(made)


def traces(pid: int, folder: Path) -> Leftovers:
    """What the demo with this pid and directory has not removed."""
    processes = []
    for entry in Path("/proc").iterdir():
        try:
            words = (entry / "cmdline").read_bytes() if entry.name.isdigit() else b""
        except OSError:
            continue
        if str(folder).encode() in words:
            processes.append(f"{entry.name}: {words!r}")
    return Leftovers(
        tuple(p.name for p in Path("/run/netns").glob(f"qd{pid}-*")),
        tuple(p.name for p in folder.iterdir()),
        tuple(processes),
    )


def start(folder: Path, *arguments: str, around: Sequence[str] = ()) -> subprocess.Popen[str]:
    """Start a demo in a session of its own, as a terminal does."""
    return subprocess.Popen(
        [*around, DEMO[0], "-u", *DEMO[1:], *arguments],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
        env={**os.environ, "TMPDIR": str(folder)},
    )


def summary(printed: str) -> str:
    """The evidence of a violation in four lines, which is all that the report of a run shows."""
    lines = printed.splitlines()
    problem = next(line for line in lines if "SIMULTANEOUS HOLDERS" in line)
    when = problem.rpartition(", ")[2]
    at = next((n for n, line in enumerate(lines) if line.lstrip().startswith(when)), 0)
    return "\n".join([problem, *lines[max(0, at - 3) : at], ""])


def play(folder: Path, *arguments: str, around: Sequence[str] = ()) -> tuple[int, str]:
    """Run a demo to its end. Returns exit code and output. It must leave nothing."""
    demo = start(folder, *arguments, around=around)
    printed, _ = demo.communicate(timeout=SECONDS_MAX)
    if "SIMULTANEOUS HOLDERS" in printed and PLANTED not in arguments:
        raise SafetyViolation(summary(printed) + printed)
    assert traces(demo.pid, folder) == NOTHING
    expect_no_timeout("but not yet" not in printed, printed)
    return demo.returncode, printed


def test_the_demo_survives_its_faults_with_one_holder(folder: Path, tmp_path: Path) -> None:
    """This is the first command in the README.

    Its figures are computed from the file that it keeps.
    """
    code, printed = play(folder, "--keep", str(tmp_path / "kept"))
    assert code == 0, printed
    seen = read_journal(tmp_path / "kept" / "observations.jsonl")
    assert holders(seen).most == 1
    assert printed.endswith("the demo succeeded\n")
    assert "largest number of holders at any instant: 1" in printed
    found = outages(seen)
    assert len(found) == 5
    for outage in found:
        assert outage.gap_ns is not None
        assert f"outage {outage.gap_ns / 1e6:>8.1f} ms" in printed
        assert outage.before != outage.after
    assert not list((tmp_path / "kept").rglob("authkey"))


def test_a_planted_second_holder_is_reported_and_fails_the_demo(folder: Path) -> None:
    """A demo that cannot fail proves nothing."""
    code, printed = play(folder, PLANTED)
    assert code == 1, printed
    assert "2 SIMULTANEOUS HOLDERS: " in printed
    assert "largest number of holders at any instant: 2" in printed


def test_a_user_gets_a_real_vip_in_a_user_namespace(folder: Path) -> None:
    code, printed = play(folder, around=AS_A_USER)
    assert code == 0, printed
    assert "with a real VIP" in printed
    assert "network partition" in printed
    assert printed.splitlines()[-1].startswith("Left out: real-time scheduling. ")


def _closed() -> list[str]:
    """Parent directories of Python and of our code that other users cannot enter."""
    ends = [Path(sys.executable).resolve(), Path(sys.prefix), REPOSITORY]
    ways = {folder for end in ends for folder in end.parents}
    return sorted(str(folder) for folder in ways if not folder.stat().st_mode & stat.S_IXOTH)


def test_an_unprivileged_user_sees_the_partition_on_loopback(folder: Path, tmp_path: Path) -> None:
    """The hooks must run, although root's directories belong to no user of the namespace."""
    os.chown(folder, STRANGER, STRANGER)
    around = ["unshare", "--mount", "sh", "-c", AS_A_STRANGER, str(tmp_path), " ".join(_closed())]
    code, printed = play(folder, "--loopback", around=around)
    assert code == 0, printed
    assert "hooks only" in printed
    assert "network partition (packets dropped)" in printed


def test_without_namespaces_a_planted_second_holder_is_found_on_loopback(folder: Path) -> None:
    around = [*AS_A_USER, "--keep-caps", "--net", "sh", "-c", WITHOUT_NAMESPACES, "sh"]
    code, printed = play(folder, PLANTED, around=around)
    assert code == 1, printed
    assert "hooks only" in printed
    assert printed.endswith("FAILED: see above\n")
    assert "2 SIMULTANEOUS HOLDERS: " in printed


@pytest.mark.parametrize("has_user_namespaces", [True, False])
def test_the_demo_runs_as_root_in_a_container_where_the_package_has_added_its_user(
    folder: Path, tmp_path: Path, has_user_namespaces: bool
) -> None:
    """With the umask 077, and with the daemon's usual port in use."""
    users = tmp_path / "passwd"
    users.write_text(f"quorumdog:x:{STRANGER}:{STRANGER}::/:\n{Path('/etc/passwd').read_text()}")
    users.chmod(0o644)
    folder.chmod(0o755)
    script = 'mount --bind "$0" /etc/passwd && umask 077 && exec "$@"'
    limits = NEWCOMERS["container"].prefix if not has_user_namespaces else WITH_DOCKER_CAPABILITIES
    with private_network(), socket.create_server(("0.0.0.0", PORT)):
        code, printed = play(folder, around=["unshare", "-m", "sh", "-c", script, users, *limits])
    assert code == 0, printed
    assert ("with a real VIP" in printed) is has_user_namespaces
    left_out = printed.splitlines()[-1]
    assert ("the VIP, the network partition" in left_out) is not has_user_namespaces
    assert "privileged container" in left_out


@pytest.mark.parametrize("keep", ["/run/kept", "/proc/kept"])
def test_a_directory_in_which_nothing_would_be_kept_is_refused(folder: Path, keep: str) -> None:
    code, printed = play(folder, "--keep", keep, around=AS_A_USER)
    assert code == 2, printed
    assert "choose another directory" in printed


# A moment is a line that the demo has printed, and the seconds that pass after it.
MOMENTS = {
    "at once": ("three nodes", 0.0),
    "while the laboratory is built": ("three nodes", 0.1),
    "while the nodes start": ("starting", 0.3),
    "in the middle of a failover": ("SIGKILL", 0.02),
    "while a node is cut off": ("network partition", 0.5),
}


@pytest.mark.parametrize("moment", MOMENTS)
def test_an_interrupted_demo_leaves_nothing(moment: str, folder: Path) -> None:
    """Ctrl-C reaches all processes of the terminal's group. The demo stops its nodes in order."""
    text, seconds = MOMENTS[moment]
    demo = start(folder)
    assert demo.stdout is not None
    with demo.stdout:
        printed = ""
        for line in demo.stdout:
            printed += line
            if text in line:
                break
        time.sleep(seconds)
        os.killpg(demo.pid, signal.SIGINT)
        os.killpg(demo.pid, signal.SIGINT)  # users may press it twice
        printed += demo.stdout.read()
    assert demo.wait(30) == 130, printed
    assert "interrupted; everything was stopped and removed" in printed
    assert traces(demo.pid, folder) == NOTHING


def test_the_stay_option_keeps_the_nodes_running_and_prints_a_working_command(folder: Path) -> None:
    """The printed command is run unchanged."""
    demo = start(folder, "--stay")
    assert demo.stdout is not None
    with demo.stdout:
        line = next(line for line in demo.stdout if " status --watch " in line)
        command = shlex.split(line.replace("--watch", "--json"))
        shown = subprocess.run(command, capture_output=True, text=True, check=False, timeout=10)
        assert shown.returncode == 0, shown.stderr
        assert json.loads(shown.stdout)["quorum"]["ok"]
        assert (
            traces(demo.pid, folder) != NOTHING
        )  # here the traces exist that the other tests look for
        demo.send_signal(signal.SIGINT)
        demo.stdout.read()
    assert demo.wait(30) == 0
    assert traces(demo.pid, folder) == NOTHING

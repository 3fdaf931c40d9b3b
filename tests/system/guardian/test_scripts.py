"""The example hooks, each run twice in a row, and also by the guardian."""

import os
import shutil
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from harness.deadlines import expect_in_time, until
from tests.support import REPOSITORY
from tests.system.guardian.bench import Bench, ip, is_alive
from tests.system.guardian.test_hooks import PATIENT_TIMING
from watchdog.child.packets import Deescalate, HookEnded, Off

SCRIPTS = REPOSITORY / "scripts"
ADDRESS = "10.77.0.55"
EVENTS = ("escalation", "escalation", "de_escalation", "de_escalation")


def run(script: str, event: str, *words: str, inside: str = "") -> subprocess.CompletedProcess[str]:
    """Run a script as a hook."""
    into = ["nsenter", f"--net=/run/netns/{inside}"] if inside else []
    return subprocess.run(
        [*into, str(SCRIPTS / script), *words],
        env={"PATH": os.environ["PATH"], "QUORUMDOG_EVENT": event, "QUORUMDOG_DEADLINE_MS": "500"},
        input='{"event": "x"}\n', capture_output=True, text=True, check=False, timeout=20,
    )  # fmt: skip


def test_the_vip_script_adds_and_removes_twice(bench: Bench) -> None:
    """After a crash a hook may run again, so it must be idempotent."""
    pairs = (f"{ADDRESS}/24", "v0", "fd77::55/64", "v0")
    for event, there in zip(EVENTS, (True, True, False, False), strict=True):
        done = run("vip.sh", event, *pairs, inside=bench.inside)
        assert (done.returncode, done.stderr) == (0, "")
        shown = bench.addresses()
        assert (f" {ADDRESS}/" in shown) == there
        assert (" fd77::55/" in shown) == there
    assert run("vip.sh", "escalation", "10.0.0.1/24", "nosuch0", inside=bench.inside).returncode
    assert run("vip.sh", "state_change", *pairs, inside=bench.inside).returncode == 2
    assert run("vip.sh", "escalation", "10.0.0.1/24").returncode == 2


@pytest.mark.parametrize("is_read_only", [False, True])
def test_the_vip_script_leaves_the_own_address(bench: Bench, *, is_read_only: bool) -> None:
    """If that address comes after the VIP. Also in a unit that cannot write to /proc/sys."""
    pair = (f"{ADDRESS}/24", "v0")
    ip("-n", bench.inside, "addr", "del", "10.77.0.1/24", "dev", "v0")
    assert run("vip.sh", "escalation", *pair, inside=bench.inside).returncode == 0
    ip("-n", bench.inside, "addr", "add", "10.77.0.1/24", "dev", "v0")
    words = [str(SCRIPTS / "vip.sh"), *pair]
    if is_read_only:
        mount = 'mount --bind -o ro /proc/sys /proc/sys && exec "$@"'
        words = ["unshare", "--mount", "sh", "-c", mount, "sh", *words]
    done = subprocess.run(
        ["nsenter", f"--net=/run/netns/{bench.inside}", *words],
        env={"PATH": os.environ["PATH"], "QUORUMDOG_EVENT": "de_escalation"},
        capture_output=True, text=True, check=False, timeout=20,
    )  # fmt: skip
    assert (done.returncode, done.stderr) == (0, "")
    assert f" {ADDRESS}/" not in bench.addresses()
    assert " 10.77.0.1/24 " in bench.addresses()


@pytest.mark.parametrize("forwarding", [0, 1])
def test_the_vip_script_announces_an_ipv6_vip_and_does_not_make_it_the_source(
    bench: Bench, forwarding: int
) -> None:
    """A neighbour replaces the former holder's hardware address, and keeps a router as a router."""
    former, setting = "02:00:00:00:00:99", "/proc/sys/net/ipv6/conf/v0/forwarding"
    ip("netns", "exec", bench.inside, "sh", "-c", f"echo {forwarding} > {setting}")
    ip("-n", bench.inside, "addr", "replace", "fd77::1/64", "dev", "v0", "nodad")
    neighbours = "-n", bench.outside, "neigh"
    ip(*neighbours, "add", "fd77::55", "lladdr", former, "dev", "v1", "nud", "stale")
    done = run("vip.sh", "escalation", "fd77::55/64", "v0", inside=bench.inside)
    assert (done.returncode, done.stderr) == (0, "")
    until("the announcement", lambda: former not in ip(*neighbours, "show", "fd77::55"))
    assert ("router" in ip(*neighbours, "show", "fd77::55")) == bool(forwarding)
    assert " src fd77::1 " in ip("-n", bench.inside, "route", "get", "fd77::54")


def test_the_vip_script_removes_the_other_addresses_after_a_failure(bench: Bench) -> None:
    """The first address cannot be removed, because it has another prefix length."""
    second = f"{ADDRESS}/24", "v0"
    added = run("vip.sh", "escalation", "fd77::55/96", "v0", *second, inside=bench.inside)
    removed = run("vip.sh", "de_escalation", "fd77::55/64", "v0", *second, inside=bench.inside)
    assert (added.returncode, removed.returncode) == (0, 1)
    assert f" {ADDRESS}/" not in bench.addresses()


def test_the_service_script_starts_one_and_stops_it(tmp_path: Path) -> None:
    """The second start finds it running, the second stop finds nothing.

    The service may ignore SIGTERM.
    """
    file = tmp_path / "pid"
    deaf = tmp_path / "deaf"
    deaf.write_text("#!/bin/sh\ntrap '' TERM\nwhile :; do sleep 0.1; done\n")
    deaf.chmod(0o755)
    for command in (["sleep", "60"], [str(deaf)]):
        assert run("service.sh", "escalation", "run", str(file), *command).returncode == 0
        first = file.read_text()
        assert run("service.sh", "escalation", "run", str(file), *command).returncode == 0
        assert file.read_text() == first
        pid = int(first.split()[0])
        assert is_alive(pid)
        for _ in range(2):
            done = run("service.sh", "de_escalation", "run", str(file))
            assert (done.returncode, done.stderr) == (0, "")
        assert not is_alive(pid)


def test_the_service_script_reports_a_service_that_cannot_run(tmp_path: Path) -> None:
    """An escalation without the service must fail."""
    done = run("service.sh", "escalation", "run", str(tmp_path / "pid"), "/nonexistent")
    assert done.returncode == 1
    assert "cannot run /nonexistent" in done.stderr
    done = run("service.sh", "escalation", "run", str(tmp_path / "pid"), "false")
    expect_in_time(done.returncode == 1, "`false` was still running after 50 ms", margin_ms=50)
    assert "ended at once" in done.stderr
    assert run("service.sh", "escalation").returncode == 2
    assert run("service.sh", "escalation", "other", "x").returncode == 2


def test_a_pid_file_of_another_process_is_ignored(tmp_path: Path) -> None:
    """The pid may be used again."""
    file = tmp_path / "pid"
    file.write_text(f"{os.getpid()} 1\n")
    assert run("service.sh", "de_escalation", "run", str(file), "x").returncode == 0
    assert not file.exists()


def test_the_chain_script_starts_in_order_and_stops_in_reverse(tmp_path: Path) -> None:
    """The last service is stopped first. A failure does not stop the de-escalation."""
    out = tmp_path / "out"
    for name, code in (("one", 0), ("two", 3), ("three", 0)):
        file = tmp_path / name
        file.write_text(
            f'#!/bin/sh\ncat > /dev/null\necho {name} "$@" >> {out}\n'
            f'[ "$QUORUMDOG_EVENT" = escalation ] || exit {code}\n'
        )
        file.chmod(0o755)
    words = (f"{tmp_path}/one a b", f"{tmp_path}/two *", f"{tmp_path}/three")
    assert run("chain.sh", "escalation", *words).returncode == 0
    assert run("chain.sh", "de_escalation", *words).returncode == 3
    up = ["one a b", "two *", "three"]
    assert out.read_text().splitlines() == [*up, *reversed(up)]
    assert run("chain.sh", "escalation", "/bin/false", f"{tmp_path}/one").returncode == 1
    assert len(out.read_text().splitlines()) == 6


@pytest.mark.parametrize("code", [200, 204, 302, 308, 500])
@pytest.mark.parametrize("program", ["curl", "wget"])
@pytest.mark.parametrize("source", ["argument", "file"])
def test_the_webhook_script_posts_the_event(
    code: int, program: str, source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The same JSON as on stdin. Only 2xx is a success, and the URL is not passed on in argv."""
    real = shutil.which(program)
    assert real, f"{program} is not installed"
    for tool in ("cat", "head", "sed", "tail"):
        (tmp_path / tool).symlink_to(str(shutil.which(tool)))
    (tmp_path / program).write_text(f'#!/bin/sh\necho "$@" > {tmp_path}/argv\nexec {real} "$@"\n')
    (tmp_path / program).chmod(0o755)
    got: list[bytes] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            got.append(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(code if self.path == "/x?a=1&key=secret" else 404)
            self.send_header("Location", "/moved")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.handle_request)
        thread.start()
        url, file = f"http://127.0.0.1:{server.server_port}/x?a=1&key=secret", tmp_path / "url"
        file.write_text(f"{url}\n")
        with monkeypatch.context() as patch:
            patch.setenv("PATH", str(tmp_path))
            done = run("notify.sh", "state_change", str(file) if source == "file" else url)
        thread.join()
    assert got[0].strip() == b'{"event": "x"}'
    assert (done.returncode == 0) == (code < 300)
    assert (f"status: {code}" in done.stderr) == (code >= 300)
    assert "secret" not in (tmp_path / "argv").read_text() + done.stderr


class Cloud:
    """The API of a cloud. The address has moved only after a few more requests."""

    def __init__(self, late: int) -> None:
        self.server = 421
        self.moves: list[tuple[bytes, str | None]] = []
        self.late = late

    def place(self) -> str:
        """Where the address is routed to now."""
        if self.moves:
            self.late -= 1
            self.server = 42 if self.late < 0 else self.server
        return f'{{"floating_ip": {{"id": 7, "server": {self.server}, "name": "db"}}}}'


def test_the_cloud_script_waits_for_a_move_that_is_in_progress(tmp_path: Path) -> None:
    """The address is still here, but the former coordinator's request is about to take it."""
    places, file = tmp_path / "places", tmp_path / "cloud"
    answers = [*['42, "locked": true'] * 3, '7, "locked": false', *['42, "locked": false'] * 2]
    places.write_text("".join(f'{{"server": {answer}}}\n' for answer in answers))
    file.write_text(
        "TOKEN=t MOVE_URL=move MOVE_BODY= PLACE_URL=place PLACE_HERE='\"server\": 42,' PAUSE=0\n"
        f"curl() {{ cat >/dev/null; case $* in *place) head -1 {places}; sed -i 1d {places}\n"
        "esac; }\n"
    )
    assert run("cloud_address.sh", "escalation", str(file)).returncode == 0
    assert not places.read_text()


def test_the_cloud_script_exits_when_the_address_has_moved(tmp_path: Path) -> None:
    """An API answers long before the address has moved."""
    cloud = Cloud(late=3)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(cloud.place().encode())

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            cloud.moves.append((body, self.headers["Authorization"]))
            self.send_response(201)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        where, file = f"http://127.0.0.1:{server.server_port}/v1/7", tmp_path / "cloud"
        file.write_text(
            f"TOKEN='t' MOVE_URL='{where}/assign' MOVE_BODY='{{\"server\": 42}}'\n"
            f"PLACE_URL='{where}' PLACE_HERE='\"server\": 42,' PAUSE=0.02\n"
        )
        for _ in range(2):
            done = run("cloud_address.sh", "escalation", str(file))
            assert (done.returncode, done.stderr, cloud.server) == (0, "", 42)
        server.shutdown()
    assert cloud.moves == [(b'{"server": 42}', "Bearer t")]
    assert run("cloud_address.sh", "de_escalation", str(file)).returncode == 0
    assert run("cloud_address.sh", "state_change", str(file)).returncode == 2


def test_scripts_alone_hold_a_vip_and_a_service_through_the_guardian(bench: Bench) -> None:
    """Without a [vip] table. The guardian runs them in its cgroup, twice."""
    file = bench.folder / "pid"
    argv = [
        str(SCRIPTS / "chain.sh"),
        f"{SCRIPTS}/vip.sh {ADDRESS}/24 v0",
        f"{SCRIPTS}/service.sh run {file} sleep 60",
    ]
    bench.start(
        vips=[], hooks={"escalation": argv, "de_escalation": argv}, timing_ms=PATIENT_TIMING
    )
    node = bench.node()
    node.greet()
    for epoch in (1, 2):
        node.escalate(epoch=epoch)
        ended = node.hear(HookEnded)
        assert ended.ok, bench.log.read_text()
        assert f" {ADDRESS}/" in bench.addresses()
        pid = int(file.read_text().split()[0])
        assert is_alive(pid)
        node.n += 1
        node.say(Deescalate(node.n, "test"))
        node.hear(Off)
        assert f" {ADDRESS}/" not in bench.addresses()
        assert not is_alive(pid)
        assert not bench.logged("de_escalation_failed")


def test_a_chain_removes_its_address_even_if_an_earlier_step_hangs(tmp_path: Path) -> None:
    """The step exits only once the address is gone, so waiting for it would give two holders."""
    step = tmp_path / "step"
    step.write_text("while ip -o address | grep -q 10.0.0.100; do sleep 0.05; done\n")
    chain = f"{SCRIPTS}/chain.sh '{SCRIPTS}/vip.sh 10.0.0.100/24 lo' 'sh {step}'"
    hook = f"QUORUMDOG_EVENT=de_escalation QUORUMDOG_DEADLINE_MS=500 timeout 10 {chain}"
    command = ["unshare", "--net", "sh", "-ec", f"ip address add 10.0.0.100/24 dev lo; {hook}"]
    assert subprocess.run(command, stdin=subprocess.DEVNULL, check=False).returncode == 0

"""The gate with this machine's kernel: it closes in time, not too early, and without help.

Time is checked in one direction only: on a busy machine a lease may end earlier, but never later.
"""

import socket
import statistics
import subprocess
import time
from collections.abc import Iterator

import pytest

from harness.deadlines import expect_in_time, until
from tests.system.guardian.bench import in_namespace, ip, wait_for
from tests.system.network.gated import (
    KINDS,
    PACKED,
    PACKED6,
    PORT,
    VIP,
    VIP6,
    VIPS,
    FrameRecorder,
    GateTestbed,
    TrafficGenerator,
    staged,
)
from watchdog.guardian.network import arp
from watchdog.guardian.rules import actions as act
from watchdog.plan.model import VipPlan

GRANT_MS = 500
LATE_MS = 30
"""One tick of the kernel, and five more after which another CPU replaces a stolen one."""
GRANTS = 12


@pytest.fixture
def stage() -> Iterator[GateTestbed]:
    """Two machines. One of them has the VIPs."""
    with staged() as made:
        yield made


@pytest.fixture
def recorder(stage: GateTestbed) -> Iterator[FrameRecorder]:
    """Records the frames of the VIPs outside."""
    made = FrameRecorder(stage.outside, "v1")
    yield made
    made.close()


def test_every_kind_of_frame_from_a_vip_stops_in_time(
    stage: GateTestbed, recorder: FrameRecorder
) -> None:
    """UDP, ARP, NA, and announcements by AF_PACKET: no frame comes after the lease."""
    driver = stage.gate()
    lasted: dict[str, list[float]] = {kind: [] for kind in KINDS}
    with TrafficGenerator(stage):
        time.sleep(0.1)
        assert recorder.heard() == []  # a gate begins closed
        for _ in range(GRANTS):
            assert driver.open().ok
            began = time.time_ns()
            assert driver.arm(GRANT_MS).ok
            answered = time.time_ns()
            time.sleep(GRANT_MS / 1000 + 0.15)
            frames = recorder.heard()
            for frame in frames:
                assert frame.at_ns <= answered + (GRANT_MS + LATE_MS) * 10**6, frame.kind
            missing = KINDS - {frame.kind for frame in frames}
            expect_in_time(not missing, f"not heard during the lease: {sorted(missing)}")
            for kind in KINDS:
                last = max(frame.at_ns for frame in frames if frame.kind == kind)
                lasted[kind].append((last - began) / 1e6)
    for kind, ends in sorted(lasted.items()):
        middle = statistics.median(ends)
        print(f"{kind}: last {min(ends):.0f} / {middle:.0f} / {max(ends):.0f} ms after the call")
        assert middle > GRANT_MS / 2


def test_among_256_vips_each_kind_of_frame_needs_the_lease_also_after_a_reload(
    stage: GateTestbed, recorder: FrameRecorder
) -> None:
    """Rules for several VIPs match sets, which are replaced together with the rules."""
    others = [VipPlan(f"v{n}", f"10.77.1.{n}", 24, 4, "v0") for n in range(1, 128)]
    others += [VipPlan(f"w{n}", f"fd77::1:{n}", 64, 6, "v0") for n in range(1, 128)]
    driver, kinds, errors = stage.gate((*others, *VIPS)), set(), []

    def is_every_kind_heard() -> bool:
        kinds.update(frame.kind for frame in recorder.heard())
        return kinds == KINDS

    with TrafficGenerator(stage):
        time.sleep(0.2)
        assert recorder.heard() == []
        assert driver.renew(60_000).ok
        until("every kind of frame passes", is_every_kind_heard, 10)
        driver.gate.change(tuple(others), errors.append)
        driver.close()
        kinds.clear()
        recorder.heard()
        until("frames of former VIPs pass without a lease", is_every_kind_heard, 10)
    driver.gate.check()
    driver.close()
    assert (errors, driver.others) == ([""], [])


def test_renewals_leave_no_gap_and_a_refused_one_changes_nothing(
    stage: GateTestbed, recorder: FrameRecorder
) -> None:
    """Every frame passes while leases follow each other and used tickets are refused."""
    driver = stage.gate()
    assert driver.renew(2000).ok
    with in_namespace(stage.inside):
        mouth = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    mouth.bind(("v0", 0))
    frame = arp.announcements(mouth.getsockname()[4], PACKED)[0]
    sent = 0
    for number in range(60):
        for _ in range(20):
            mouth.send(frame + sent.to_bytes(4, "big"))
            sent += 1
        if number % 4 == 3:
            refused = driver.arm(2000)
            assert not refused.ok
            assert "expired or was spent" in refused.why
        else:
            assert driver.renew(2000).ok
        for _ in range(20):
            mouth.send(frame + sent.to_bytes(4, "big"))
            sent += 1
    mouth.close()
    heard = [int.from_bytes(one.raw[-4:], "big") for one in recorder.heard_of("garp")]
    assert heard == list(range(sent))


def test_a_lease_expires_on_time_when_its_renewal_is_refused(
    stage: GateTestbed, recorder: FrameRecorder
) -> None:
    """An expired ticket arms nothing, and does not change the running lease."""
    driver = stage.gate()
    assert driver.renew(600).ok
    answered = time.time_ns()
    assert driver.open(ticket_ms=20).ok
    time.sleep(0.1)
    late = driver.arm(5000)
    assert not late.ok
    with TrafficGenerator(stage):
        time.sleep(0.8)
    frames = recorder.heard()
    expect_in_time(frames, "no frame was heard during the running lease")
    assert max(frame.at_ns for frame in frames) <= answered + (600 + LATE_MS) * 10**6


def test_closing_the_gate_silences_the_vip_and_invalidates_every_ticket(
    stage: GateTestbed, recorder: FrameRecorder
) -> None:
    """De-escalation deletes the lease and all tickets in one transaction."""
    driver = stage.gate()
    assert driver.renew(30_000).ok
    for _ in range(3):
        assert driver.open().ok
    driver.gate.close_lease()
    driver.gate.close_lease()  # closing a closed gate is not an error
    driver.gate.arm(1, driver.round, 30_000 * 10**6)
    answer = driver.hear(act.GateArmed)
    assert not answer.ok
    recorder.heard()
    with TrafficGenerator(stage):
        time.sleep(0.3)
    assert recorder.heard() == []
    assert driver.others == []


def test_a_standby_is_a_client_of_the_vip_like_any_other(stage: GateTestbed) -> None:
    """A closed gate affects neither traffic with a VIP on another machine nor its announcements."""
    move_vips_outside(stage)
    driver = stage.gate()
    with in_namespace(stage.outside):
        servers = [server(VIP, socket.AF_INET), server(VIP6, socket.AF_INET6)]
    for one, vip, family in zip(servers, (VIP, VIP6), FAMILIES, strict=True):
        with in_namespace(stage.inside), socket.socket(family, socket.SOCK_DGRAM) as client:
            client.settimeout(5)
            client.sendto(b"hello", (vip, PORT))
            data, sender = one.recvfrom(10)
            one.sendto(data, sender)
            assert client.recvfrom(10)[1][0] == vip
        one.close()
    with in_namespace(stage.outside):
        mouth = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    mouth.bind(("v1", 0))
    mac = bytes.fromhex("02aabbccddee")
    for packed in (PACKED, PACKED6):
        for frame in arp.announcements(mac, packed):
            mouth.send(frame)
    mouth.close()
    for vip in (VIP, VIP6):
        wait_for("the new holder is known", lambda vip=vip: mac.hex(":") in neighbour(stage, vip))
    assert driver.others == []


def test_guests_of_a_standby_reach_the_vip_through_it(stage: GateTestbed) -> None:
    """A container on a standby uses the standby's own address to reach the VIP."""
    guest = f"{stage.tag}g"
    ip("netns", "add", guest)
    try:
        add_guest(stage, guest)
        stage.nft("-f", "-", text=MASQUERADE)
        move_vips_outside(stage)
        stage.gate()
        with in_namespace(stage.outside):
            one = server(VIP, socket.AF_INET)
        with in_namespace(guest), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.settimeout(5)
            client.sendto(b"hello", (VIP, PORT))
            data, sender = one.recvfrom(10)
            one.sendto(data, sender)
            assert client.recvfrom(10) == (b"hello", (VIP, PORT))
        one.close()
    finally:
        ip("netns", "del", guest, check=False)


def test_a_vip_that_is_translated_to_another_address_is_covered(
    stage: GateTestbed, recorder: FrameRecorder
) -> None:
    """DNAT comes after the gate. Without a lease no packet reaches the translated address."""
    guest = f"{stage.tag}g"
    ip("netns", "add", guest)
    try:
        add_guest(stage, guest)
        stage.nft("-f", "-", text=DNAT)
        driver = stage.gate()
        with in_namespace(guest):
            behind = server("10.78.0.2", socket.AF_INET)
        behind.settimeout(0.5)
        with in_namespace(stage.outside):
            client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        client.settimeout(5)
        client.sendto(b"before", (VIP, PORT + 1))
        with pytest.raises(TimeoutError):
            behind.recvfrom(10)
        assert driver.renew(30_000).ok
        client.sendto(b"with", (VIP, PORT + 1))
        data, sender = behind.recvfrom(10)
        behind.sendto(data, sender)
        assert client.recvfrom(10) == (b"with", (VIP, PORT + 1))
        driver.close()
        recorder.heard()
        client.sendto(b"after", (VIP, PORT + 1))
        behind.sendto(b"late", sender)  # part of a connection that the kernel tracks
        with pytest.raises(TimeoutError):
            behind.recvfrom(10)
        ip("-n", stage.inside, "addr", "del", f"{VIP}/24", "dev", "v0")
        client.sendto(b"when it is gone", (VIP, PORT + 1))
        with pytest.raises(TimeoutError):
            behind.recvfrom(10)
        assert recorder.heard_of("udp4") == []
        behind.close()
        client.close()
    finally:
        ip("netns", "del", guest, check=False)


def test_a_machine_talks_to_its_own_vip_only_with_a_lease(stage: GateTestbed) -> None:
    """Local programs must not use the VIP after its lease has ended."""
    driver = stage.gate()
    with in_namespace(stage.inside):
        one = server(VIP, socket.AF_INET)
        client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    one.settimeout(0.3)
    client.sendto(b"before", (VIP, PORT))
    with pytest.raises(TimeoutError):
        one.recvfrom(10)
    assert driver.renew(30_000).ok
    client.sendto(b"with", (VIP, PORT))
    assert one.recvfrom(10)[0] == b"with"
    one.close()
    client.close()


def test_a_reload_of_ten_thousand_foreign_rules_loses_no_renewal(
    stage: GateTestbed, recorder: FrameRecorder
) -> None:
    """Another program may hold the kernel's lock for long. Calls wait, and none is lost."""
    rules = "".join(f"add rule inet big c ip saddr 10.{n >> 8}.{n & 255}.9 accept\n"
                    for n in range(10_000))  # fmt: skip
    reload = "add table inet big\nflush table inet big\nadd chain inet big c\n" + rules
    driver = stage.gate()
    assert driver.renew(3000).ok
    slowest, renewals = 0.0, 0
    command = ["ip", "netns", "exec", stage.inside, "nft", "-f", "-"]
    for _ in range(4):
        with subprocess.Popen(command, stdin=subprocess.PIPE, text=True) as loading:
            assert loading.stdin
            loading.stdin.write(reload)
            loading.stdin.close()
            while loading.poll() is None:
                began = time.monotonic()
                assert driver.renew(3000).ok
                slowest, renewals = max(slowest, time.monotonic() - began), renewals + 1
                time.sleep(0.02)
            assert loading.returncode == 0
    driver.gate.check()
    driver.close()
    print(f"{renewals} renewals, the slowest {slowest * 1000:.0f} ms")
    assert driver.others == []
    expect_in_time(renewals > 10, f"only {renewals} renewals during the reloads")


FAMILIES = (socket.AF_INET, socket.AF_INET6)
MASQUERADE = """
table ip hidden {
  chain post {
    type nat hook postrouting priority srcnat; policy accept;
    ip saddr 10.78.0.0/24 masquerade
  }
}
"""
DNAT = f"""
table ip translated {{
  chain pre {{
    type nat hook prerouting priority dstnat; policy accept;
    ip daddr {VIP} udp dport {PORT + 1} dnat to 10.78.0.2:{PORT}
  }}
}}
"""


def server(address: str, family: socket.AddressFamily) -> socket.socket:
    """Answer on a VIP."""
    made = socket.socket(family, socket.SOCK_DGRAM)
    made.bind((address, PORT))
    made.settimeout(5)
    return made


def neighbour(stage: GateTestbed, address: str) -> str:
    """The neighbour entry of an address on the machine inside."""
    return ip("-n", stage.inside, "neigh", "show", address)


def move_vips_outside(stage: GateTestbed) -> None:
    """Let the other machine hold the VIPs."""
    for name, verb in ((stage.inside, "del"), (stage.outside, "add")):
        device = "v0" if verb == "del" else "v1"
        if verb == "add":
            for address in (VIP, VIP6):
                ip("-n", name, "neigh", "del", address, "dev", device)
            stage.put_vips(name, device)
        else:
            ip("-n", name, "addr", verb, f"{VIP}/24", "dev", device)
            ip("-n", name, "addr", verb, f"{VIP6}/64", "dev", device)


def add_guest(stage: GateTestbed, guest: str) -> None:
    """A container on the machine inside, which forwards for it."""
    ip("-n", stage.inside, "link", "add", "g0", "type", "veth", "peer", "name", "g1")
    ip("-n", stage.inside, "link", "set", "g1", "netns", guest)
    ip("-n", stage.inside, "addr", "add", "10.78.0.1/24", "dev", "g0")
    ip("-n", stage.inside, "link", "set", "g0", "up")
    ip("-n", guest, "addr", "add", "10.78.0.2/24", "dev", "g1")
    ip("-n", guest, "link", "set", "g1", "up")
    ip("-n", guest, "route", "add", "default", "via", "10.78.0.1")
    turn_on = ["sysctl", "-qw", "net.ipv4.ip_forward=1"]
    subprocess.run(["ip", "netns", "exec", stage.inside, *turn_on], check=True)

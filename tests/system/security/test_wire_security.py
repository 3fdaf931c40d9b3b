"""What an attacker in the network can read, and which connections are refused; with real daemons.

Each stranger tries the peer port of a running coordinator. It must be refused, `quorumdog status`
must count it by its kind with its address, and the cluster must not change: same coordinator, same
term, same holder of the VIP.
"""

import re
import ssl
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any, Final

import pytest

from harness.deadlines import until
from tests.support import REPOSITORY
from tests.system.security.attackers import (
    Capture,
    Insider,
    dial,
    end_of,
    hello,
    shake,
    stranger,
    tapped,
)
from tests.system.security.refusal_checks import CLOSED_S, refused
from tests.system.security.testbed import CLUSTER, NodeSettings, SecurityTestbed, make_key, opened
from watchdog.cli.demo.scenario import PORT
from watchdog.core.messages import MaintenanceEntry

MEMBERS: Final = ("alpha", "bravo", "charlie")
OUTSIDER: Final = "mallory"


def message_keys() -> set[str]:
    """Every key of every message, from the protocol's page. Short ones could occur by chance."""
    page = (REPOSITORY / "docs/internals/protocol.md").read_text(encoding="utf-8")
    listing = page.partition("## Messages")[2].split("```")[1]
    keys = {*re.findall(r"(\w+)\??:", listing), *MaintenanceEntry._fields}
    return {key for key in keys if len(key) > 4}


SECRETS: Final = {*MEMBERS, CLUSTER, "STANDBY", "COORDINATOR", *message_keys()}
ENDLESS_RECORD: Final = bytes.fromhex("1603013fff")
"""Header of a TLS handshake record of 16 KiB."""


@dataclass(frozen=True, slots=True)
class CapturedCluster:
    """A cluster and a packet capture of its start-up."""

    testbed: SecurityTestbed
    tape: Capture

    @property
    def port(self) -> tuple[str, int]:
        """The port of the coordinator."""
        return (self.testbed.lab.places[self.testbed.led()].address, PORT)

    def place(self, name: str) -> str:
        """The namespace of a node."""
        return self.testbed.lab.places[name].namespace


@pytest.fixture(scope="module")
def scene() -> Iterator[CapturedCluster]:
    """Alpha and bravo run. Charlie is a member with a stopped daemon; mallory is not a member."""
    with opened((*MEMBERS, OUTSIDER), NodeSettings(MEMBERS, timing="fast")) as testbed:
        with tapped(testbed.lab.network) as tap:
            testbed.form(MEMBERS)
            tape = tap.listen(1.0)
            assert testbed.stop("charlie") == 0
        yield CapturedCluster(testbed, tape)


def test_no_name_and_no_message_key_crosses_the_wire_in_clear(scene: CapturedCluster) -> None:
    """The recording has whole sessions: handshakes, HELLOs, and a second of beacons and grants."""
    assert scene.tape.bytes_heard() > 10_000
    assert len(SECRETS) > 30
    assert scene.tape.clear_words(SECRETS) == set()


def test_the_tap_would_find_an_unencrypted_text(scene: CapturedCluster) -> None:
    """With the same tap and words, an unencrypted message, split into segments, is found.

    It is sent within a TLS record that never ends, so the daemon reads all of it.
    """
    message = ENDLESS_RECORD + hello(CLUSTER, leader="alpha")
    kind = "handshake_timeout"
    with tapped(scene.testbed.lab.network) as tap, refused(scene.testbed, kind, "charlie"):
        with dial(scene.place("charlie"), scene.port) as sock:
            for at in range(0, len(message), 40):
                sock.sendall(message[at : at + 40])
            assert end_of(sock, CLOSED_S) is not None
        found = tap.listen(0.1).clear_words(SECRETS)
    assert {"alpha", "config_digests", "STANDBY", "promise_ms"} <= found


def test_a_plain_tcp_client_stays_out(scene: CapturedCluster) -> None:
    """There is no mode without TLS."""
    with (
        refused(scene.testbed, "not_tls", OUTSIDER),
        dial(scene.place(OUTSIDER), scene.port) as sock,
    ):
        sock.sendall(b"GET / HTTP/1.1\r\nHost: quorumdog\r\n\r\n")
        answer = end_of(sock, CLOSED_S)
    assert answer is not None
    assert len(answer) < 16, "nothing but an alert of TLS"


def test_a_tls_1_2_client_stays_out(scene: CapturedCluster) -> None:
    """Refused by its version, whatever its certificate is."""
    with (
        refused(scene.testbed, "tls_version", OUTSIDER),
        dial(scene.place(OUTSIDER), scene.port) as sock,
    ):
        assert "version" in shake(stranger(version=ssl.TLSVersion.TLSv1_2), sock)


def test_a_client_without_a_certificate_stays_out(scene: CapturedCluster) -> None:
    """Both sides must have one."""
    with (
        refused(scene.testbed, "no_certificate", OUTSIDER),
        dial(scene.place(OUTSIDER), scene.port) as sock,
    ):
        assert shake(stranger(), sock)


def test_a_replayed_session_stays_out(scene: CapturedCluster) -> None:
    """All bytes that a member has sent in a session. Each session has new keys."""
    stopped = scene.testbed.lab.places["charlie"].address
    to_members = [flow for flow in scene.tape.flows if flow[3] == PORT and flow[2] != stopped]
    flow = max(to_members, key=lambda one: len(scene.tape.stream(one)))
    recorded = scene.tape.stream(flow)
    assert len(recorded) > 2_000, "a handshake and more"
    victim = next(n for n, p in scene.testbed.lab.places.items() if p.address == flow[2])
    with (
        refused(scene.testbed, "bad_record", "charlie", victim=victim),
        dial(scene.place("charlie"), (flow[2], PORT)) as sock,
    ):
        sock.sendall(recorded)
        assert end_of(sock, CLOSED_S) is not None


def test_the_right_key_with_an_unknown_name_stays_out(scene: CapturedCluster) -> None:
    """A real daemon with itself in its file. The other nodes' files do not contain it."""
    wider = replace(scene.testbed.shape, members=(*MEMBERS, OUTSIDER))
    with refused(scene.testbed, "wrong_name", OUTSIDER):
        scene.testbed.start(OUTSIDER, shape=wider)
        until("mallory is told", lambda: scene.testbed.status(OUTSIDER).get("nodes"))
    assert not any(row["reachable"] for row in others(scene, OUTSIDER))
    assert scene.testbed.stop(OUTSIDER) == 0


def test_the_right_key_with_another_members_name_stays_out(scene: CapturedCluster) -> None:
    """A name is only accepted from its own address."""
    with (
        refused(scene.testbed, "wrong_name", OUTSIDER),
        dial(scene.place(OUTSIDER), scene.port) as sock,
    ):
        insider = Insider(sock, scene.testbed.authkey, CLUSTER, "charlie")
        insider.say(hello(CLUSTER))
        assert insider.was_closed(CLOSED_S)


def test_a_daemon_with_another_authkey_stays_out(scene: CapturedCluster) -> None:
    """A real daemon with the name and address of a member, but another key."""
    other = make_key(scene.testbed.home("charlie") / "authkey")
    with refused(scene.testbed, "wrong_key", "charlie"):
        scene.testbed.start("charlie", shape=replace(scene.testbed.shape, authkey=other))
    leader = scene.testbed.led()
    until("charlie says why", lambda: "authkey" in reason(scene, "charlie", leader), 30)
    until("the others say why", lambda: "authkey" in reason(scene, leader, "charlie"), 30)
    assert scene.testbed.required_status("charlie")["coordinator"] is None
    assert scene.testbed.stop("charlie") == 0


def reason(scene: CapturedCluster, name: str, other: str) -> str:
    """Why a daemon has no connection to another one."""
    return "".join(row["reason"] for row in others(scene, name) if row["name"] == other)


def others(scene: CapturedCluster, name: str) -> list[dict[str, Any]]:
    """The other nodes, in the status of a daemon."""
    rows = scene.testbed.status(name).get("nodes", [])
    return [row for row in rows if row["name"] != name]

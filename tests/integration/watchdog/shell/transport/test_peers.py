"""Links over real sockets on loopback: two or three `Peers`, without core and guardian."""

import asyncio
import errno
import itertools
import json
import socket
from dataclasses import replace

import pytest

from tests.integration.links import (
    OTHER_AUTHKEY,
    TestNode,
    hello,
    linked,
    nodes,
    now_ns,
    until,
)
from tests.integration.plans import plan_for, plan_json
from tests.integration.ports import free_port
from watchdog.core.events import LinkOpened, MessageReceived
from watchdog.core.messages import Beacon, Hello, HistoryRequest, StateRequest, Tenure
from watchdog.plan.model import parse_plan
from watchdog.shell.transport import link
from watchdog.shell.transport.connection import CloseReason
from watchdog.shell.transport.link import PeerOpinion, SignOfLife
from watchdog.shell.transport.peers import EARLIER
from watchdog.shell.transport.refusals import RefusalKind
from watchdog.shell.transport.sockets import error_text
from watchdog.timing.instant import Instant
from watchdog.wire import codec


def beacon(node: TestNode, number: int) -> Beacon:
    """Round `number` of a leader."""
    tenure = Tenure(node.plan.node.name, node.core.inc, 1)
    return Beacon(1, tenure, number, Instant(1, 1), 1200, b"d" * 32, 1)


def test_two_nodes_get_a_link_that_begins_with_hello_each_way() -> None:
    """LinkOpened, then the peer's HELLO, then all other messages, all with its incarnation."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        async with pair["alpha"].running() as alpha, pair["beta"].running() as beta:
            await linked(alpha, beta)
            beta.say("alpha", beacon(beta, 1))
            await until(lambda: alpha.core.said("beta", beacon(beta, 1)))
            assert alpha.core.events[0] == LinkOpened("beta")
            heard = alpha.core.messages("beta")
            assert isinstance(heard[0].message, Hello)
            assert {event.inc for event in heard} == {beta.core.inc}

    asyncio.run(story())


def test_history_is_requested_only_from_a_peer_that_supports_it() -> None:
    """A node of the first release would end the connection. The core never sees the question."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        assert alpha.peers.no_history_of("beta").startswith("not reachable: ")
        asked: list[tuple[str, object]] = []
        beta.peers.on_history = lambda peer, message: asked.append((peer, message))
        async with alpha.running(), beta.running():
            await linked(alpha, beta)
            assert alpha.peers.no_history_of("beta") == EARLIER
            beta.say("alpha", replace(hello(beta.core.inc), history=True))
            await until(lambda: alpha.peers.no_history_of("beta") == "")
            alpha.say("beta", HistoryRequest(1, 0, 0))
            await until(lambda: asked == [("alpha", HistoryRequest(1, 0, 0))])
            assert not beta.core.said("alpha", HistoryRequest(1, 0, 0))

    asyncio.run(story())


def test_check_changes_are_requested_only_from_a_peer_that_supports_them() -> None:
    """An earlier version would close the link."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        assert alpha.peers.for_checks()["beta"].startswith("not reachable: ")
        async with alpha.running(), beta.running():
            await linked(alpha, beta)
            assert alpha.peers.for_checks() == {"beta": "it runs an earlier version"}
            beta.say("alpha", replace(hello(beta.core.inc), sets_checks=True))
            await until(lambda: alpha.peers.for_checks() == {"beta": ""})

    asyncio.run(story())


def test_connections_are_offered_only_to_a_peer_that_supports_tickles() -> None:
    """An earlier version would close the link."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        async with alpha.running(), beta.running():
            await linked(alpha, beta)
            assert alpha.peers.for_tickles() == []
            beta.say("alpha", replace(hello(beta.core.inc), tickles=True))
            await until(lambda: alpha.peers.for_tickles() == ["beta"])

    asyncio.run(story())


def test_many_nodes_keep_exactly_one_connection_for_each_pair() -> None:
    """Both sides dial at the same moment. No link may be reported as lost."""

    async def story() -> None:
        names = ("alpha", "beta", "gamma", "delta")
        group = nodes(*names)
        async with (
            group["alpha"].running(),
            group["beta"].running(),
            group["gamma"].running(),
            group["delta"].running(),
        ):
            pairs = list(itertools.permutations(names, 2))
            await until(lambda: all(group[a].is_linked(b) for a, b in pairs))
            await asyncio.sleep(0.3)  # crossed connections are closed by then
            for a, b in pairs:
                assert group[a].is_linked(b)
                assert group[a].core.closed(b) == []
                ends = {
                    group[a].peers.stats()[b]["opened_by"],
                    group[b].peers.stats()[a]["opened_by"],
                }
                assert len(ends) == 1, "both ends kept the same connection"
            assert not any(node.refusals.snapshot() for node in group.values())

    asyncio.run(story())


def test_a_peer_that_stops_is_noticed_at_once_and_dialled_again() -> None:
    """FIN ends the link, with the same incarnation. A restarted node gets a new link."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        async with alpha.running():
            async with beta.running():
                await until(lambda: alpha.is_linked("beta"))
            await until(lambda: bool(alpha.core.closed("beta")))
            end = alpha.core.closed("beta")[0]
            assert (end.inc, end.why) == (beta.core.inc, "closed by the peer")
            await until(lambda: "refused by 127.0.0.2" in alpha.peers.stats()["beta"]["error"])
            again = TestNode(beta.plan)
            async with again.running():
                await until(lambda: alpha.is_linked("beta"))
                assert alpha.core.messages("beta")[-1].inc == again.core.inc
        assert len(alpha.core.closed("beta")) == 2

    asyncio.run(story())


def test_a_second_process_of_a_node_replaces_the_first_permanently() -> None:
    """The old link ends before the new HELLO is passed on. The old process cannot connect again."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        async with alpha.running(), beta.running():
            await linked(alpha, beta)
            twin = TestNode(beta.plan)
            twin.peers._listener.open = lambda: None  # type: ignore[method-assign]
            dial = twin.peers._keep_dialling(twin.peers._links["alpha"])
            async with asyncio.TaskGroup() as tasks:
                task = tasks.create_task(dial)
                await until(lambda: twin.is_linked("alpha"))
                await until(lambda: alpha.refusals.count(RefusalKind.OLD_PROCESS) > 0)
                task.cancel()
            kinds = [
                event
                for event in alpha.core.events
                if not isinstance(event, LinkOpened)
                and (not isinstance(event, MessageReceived) or isinstance(event.message, Hello))
            ]
            assert alpha.core.closed("beta")[0].inc == beta.core.inc
            heard = kinds.index(alpha.core.closed("beta")[0])
            after = kinds[heard + 1]
            assert isinstance(after, MessageReceived)
            assert after.inc == twin.core.inc

    asyncio.run(story())


def test_a_node_with_another_authkey_is_refused_and_both_sides_report_it() -> None:
    """`status` shows why there is no link."""

    async def story() -> None:
        port = free_port()
        names = ("alpha", "beta")
        alpha = TestNode(plan_for("alpha", names, port))
        beta = TestNode(plan_for("beta", names, port), authkey=OTHER_AUTHKEY)
        async with alpha.running(), beta.running():
            await until(lambda: alpha.refusals.count(RefusalKind.WRONG_KEY) > 0)
            await until(lambda: beta.refusals.count(RefusalKind.WRONG_KEY) > 0)
            assert not alpha.is_linked("beta")
            assert alpha.refusals.snapshot()["wrong_key"]["last_address"] == "127.0.0.2"
            await until(lambda: alpha.peers.stats()["beta"]["error"].startswith("certificate"))
        assert not any(isinstance(event, MessageReceived) for event in alpha.core.events)

    asyncio.run(story())


def test_a_valid_key_with_a_wrong_name_is_refused() -> None:
    """Neither a stranger's name nor that of a member with another address is accepted."""

    async def story() -> None:
        names = ("alpha", "beta", "gamma")
        for name in ("mallory", "gamma"):
            port = free_port()
            alpha = TestNode(plan_for("alpha", names, port))
            beta = TestNode(plan_for("beta", names, port), name=name)
            async with alpha.running(), beta.running():
                await until(alpha.has_refused_a_name)
                assert not alpha.is_linked("beta")
                assert not alpha.is_linked("gamma")
                detail = alpha.refusals.snapshot()["wrong_name"]["detail"]
                assert name in detail
                assert ("SNAT" in detail) == (name in names), "a member behind such a rule"
            assert alpha.core.events == []

    asyncio.run(story())


def test_no_message_is_sent_before_hello_or_without_a_link() -> None:
    """Such messages are dropped and counted. The protocol repeats them."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        beta.core.says_hello = False
        async with alpha.running(), beta.running():
            await until(lambda: beta.is_linked("alpha"))
            alpha.say("beta", StateRequest(1, 1))
            beta.say("alpha", StateRequest(2, 1))
            beta.say("alpha", hello(beta.core.inc))
            await linked(alpha, beta)
            beta.say("alpha", StateRequest(3, 1))
            await until(lambda: alpha.core.said("beta", StateRequest(3, 1)))
            assert isinstance(alpha.core.messages("beta")[0].message, Hello)
            assert not any(alpha.core.said("beta", StateRequest(rid, 1)) for rid in (1, 2))
            assert alpha.peers.stats()["beta"]["dropped"] == 1
            assert beta.peers.stats()["alpha"]["dropped"] == 1

    asyncio.run(story())


def test_a_peer_whose_first_message_is_not_hello_is_refused() -> None:
    """Messages only count with an incarnation."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        beta.core.says_hello = False
        async with alpha.running(), beta.running():
            await until(lambda: beta.is_linked("alpha"))
            current = beta.peers._links["alpha"].current
            assert current is not None
            current.send(codec.encode(StateRequest(1, 1)))
            await until(lambda: alpha.refusals.count(RefusalKind.PROTOCOL) > 0)
            assert "StateRequest, not Hello" in alpha.refusals.snapshot()["protocol"]["detail"]
            assert alpha.core.messages("beta") == []

    asyncio.run(story())


def test_a_malformed_frame_closes_the_link_and_is_counted() -> None:
    """The peer has a bug or another version; this node keeps running."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        async with alpha.running(), beta.running():
            await linked(alpha, beta)
            current = beta.peers._links["alpha"].current
            assert current is not None
            current.send(b"\xc1garbage")
            await until(lambda: alpha.refusals.count(RefusalKind.PROTOCOL) > 0)
            assert alpha.core.closed("beta")[0].why.startswith("protocol: ")
            await until(lambda: alpha.is_linked("beta"))

    asyncio.run(story())


def test_a_link_that_the_core_closes_comes_back() -> None:
    """CloseLink only closes the present connection."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        async with alpha.running(), beta.running():
            await linked(alpha, beta)
            alpha.peers.close("beta", "as told")
            assert [end.why for end in alpha.core.closed("beta")] == ["as told"]
            await linked(alpha, beta)

    asyncio.run(story())


def test_a_waiting_dialler_wakes_when_the_uplink_is_back() -> None:
    """After a long cut the delay is several seconds."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        async with alpha.running():
            link = alpha.peers._links["beta"]
            await until(lambda: "refused" in link.error)
            link.delay_ns = 10**15
            await asyncio.sleep(0.5)  # now it would sleep for days
            beta.peers._links["alpha"].delay_ns = 10**15
            async with beta.running():
                alpha.peers.wake()
                await until(lambda: alpha.is_linked("beta"))
                assert alpha.peers.stats()["beta"]["opened_by"] == "alpha"

    asyncio.run(story())


def test_stats_describe_a_link() -> None:
    """What `status` shows of a peer."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        assert alpha.peers.stats()["beta"]["error"] == "not tried yet"
        async with alpha.running(), beta.running():
            await linked(alpha, beta)
            shown = alpha.peers.stats()["beta"]
            assert shown["rtt_ms"] is not None
            assert 0 <= shown["rtt_ms"] < 1000
            assert shown["frames_in"] > 0
            assert shown["frames_out"] > 0
            assert shown["error"] == ""

    asyncio.run(story())


@pytest.mark.needs("ipv6")
def test_nodes_link_over_ipv6_however_the_address_is_written() -> None:
    """The file may have another form of the address than the kernel."""

    async def story() -> None:
        names, ports = ("alpha", "beta"), {"alpha": free_port(), "beta": free_port()}
        pair = {}
        for name in names:
            table = plan_json(name, names, ports[name])
            table["node_process"] |= {"listen": "::1", "address": "::1"}
            for row in table["node_process"]["members"]:
                row |= {"address": "0:0:0:0:0:0:0:1", "port": ports[row["name"]]}
            pair[name] = TestNode(parse_plan(json.dumps(table)))
        async with pair["alpha"].running() as alpha, pair["beta"].running() as beta:
            await linked(alpha, beta)
            assert not alpha.refusals.snapshot()

    asyncio.run(story())


@pytest.mark.parametrize(
    ("code", "words"),
    [
        (errno.ECONNREFUSED, "connection refused by 127.0.0.2:9000"),
        (errno.ETIMEDOUT, "timed out: no answer from 127.0.0.2:9000"),
        (errno.EHOSTUNREACH, "no route to host: 127.0.0.2:9000"),
        (errno.EADDRNOTAVAIL, "our address 127.0.0.1 is not on this machine"),
        (errno.EMFILE, "too many open files: 127.0.0.2:9000"),
    ],
)
def test_a_failed_dial_is_reported_with_reason_and_address(code: int, words: str) -> None:
    """`status` shows it beside the peer."""
    alpha = TestNode(plan_for("alpha", ("alpha", "beta"), 9000))
    link = alpha.peers._links["beta"]
    assert error_text(alpha.peers.route(link, 0), OSError(code, "Connect call failed")) == words


def test_an_incarnation_cannot_change_within_a_connection() -> None:
    """A new process needs a new connection."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        alpha, beta = pair["alpha"], pair["beta"]
        async with alpha.running(), beta.running():
            await linked(alpha, beta)
            beta.say("alpha", hello(b"another process!"))
            await until(lambda: bool(alpha.core.closed("beta")))
            assert "incarnation changed" in alpha.core.closed("beta")[0].why

    asyncio.run(story())


def test_stopping_also_closes_unfinished_connections() -> None:
    """An unfinished handshake must not delay a stop."""

    async def story() -> None:
        alpha = nodes("alpha", "beta")["alpha"]
        with socket.socket() as stranger:
            async with alpha.running():
                stranger.setblocking(False)
                loop = asyncio.get_running_loop()
                await loop.sock_connect(stranger, (alpha.plan.node.listen, alpha.plan.node.port))
                await until(lambda: alpha.peers._admission.total == 1)
            assert await loop.sock_recv(stranger, 1) == b""
        assert alpha.peers._admission.total == 0
        assert not alpha.refusals.snapshot()

    asyncio.run(story())


def test_a_peer_is_removed_and_added_again_while_both_run() -> None:
    """Meanwhile it gets the list, and reaches no core. No number of a datagram is used twice."""

    async def story() -> None:
        alpha, beta = nodes("alpha", "beta").values()
        last, listing = hello(alpha.core.inc, 2), hello(alpha.core.inc, 3)
        async with alpha.running(), beta.running():
            await linked(alpha, beta)
            alpha.routes.send("beta", beacon(alpha, 1))
            sent = alpha.paths.to("beta").selector.sent
            alpha.say("beta", last)
            assert alpha.peers.use_members((), lambda: listing, is_outside=False) == ["beta"]
            alpha.core.events.clear()
            alpha.routes.send("beta", last)
            beta.routes.send("alpha", beacon(beta, 1))
            await until(lambda: beta.core.said("alpha", listing))
            assert beta.core.said("alpha", last)
            assert "it was removed" in alpha.refusals.snapshot()["not_a_member"]["detail"]
            assert alpha.core.events == []
            alpha.peers.use_members(alpha.plan.node.peers, lambda: listing, is_outside=False)
            assert alpha.paths.to("beta").selector.sent == sent > 0
            await linked(alpha, beta)
        assert alpha.peers._admission.total == 0

    asyncio.run(story())


def test_a_peer_with_another_key_counts_as_running_and_a_stopped_one_does_not() -> None:
    async def story() -> None:
        trio = nodes("alpha", "beta", "gamma")
        alpha, beta = trio["alpha"], TestNode(trio["beta"].plan, authkey=OTHER_AUTHKEY)
        async with alpha.running():
            assert await alpha.peers.answering(["beta", "gamma"]) == {}
            beta.peers._is_outside = True  # it listens, and never dials
            async with beta.running():
                assert list(await alpha.peers.answering(["beta", "gamma"])) == ["beta"]
                assert alpha.peers.stats()["beta"]["answers"]
            assert await alpha.peers.answering(["beta", "gamma"]) == {}

    asyncio.run(story())


def test_a_peer_that_only_dials_in_with_another_key_counts_as_running() -> None:
    """A firewall may block one direction."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        beta = TestNode(pair["beta"].plan, authkey=OTHER_AUTHKEY)
        async with pair["alpha"].running() as alpha:
            await (await beta.peers._dial(beta.peers._links["alpha"])).finished
            await until(lambda: alpha.refusals.count(RefusalKind.WRONG_KEY) > 0)
            assert list(await alpha.peers.answering(["beta"])) == ["beta"]

    asyncio.run(story())


def test_a_frozen_peer_counts_as_running() -> None:
    """Its kernel accepts the connection."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        frozen = pair["beta"].plan.node
        with socket.create_server((frozen.address, frozen.port)):
            async with pair["alpha"].running() as alpha:
                assert await alpha.peers.answering(["beta"]) == {
                    "beta": SignOfLife("the TLS handshake timed out", is_frozen=True)
                }

    asyncio.run(story())


def test_a_replaced_process_is_told_whether_its_successor_is_gone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It stays refused either way."""
    monkeypatch.setattr(link, "GONE_MS", 0)

    async def story() -> None:
        pair = nodes("alpha", "beta")
        async with pair["alpha"].running() as alpha, pair["beta"].running() as beta:
            await linked(alpha, beta)
            evidence = beta.peers.links()[0].duplicates

            def has_opinion(opinion: PeerOpinion) -> bool:
                return evidence.opinion(now_ns(), is_connected=False) is opinion

            twin = TestNode(beta.plan)
            connection = await twin.peers._dial(twin.peers.links()[0])
            await until(lambda: has_opinion(PeerOpinion.USES_OTHER))
            connection.close(CloseReason("switched off"))
            await until(lambda: has_opinion(PeerOpinion.OTHER_IS_GONE))
            assert not alpha.is_linked("beta")
            assert alpha.core.messages("beta")[-1].inc == twin.core.inc

    asyncio.run(story())

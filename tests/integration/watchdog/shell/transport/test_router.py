"""UDP and TCP between real nodes on loopback: one is enough, and no message counts twice."""

import asyncio

from tests.integration.links import TestNode, linked, nodes, now_ns, until
from watchdog.core.messages import Beacon, Grant, Message, Release, StateRequest, Tenure
from watchdog.timing.instant import SECOND, Instant
from watchdog.wire import codec

TURNS = 20


def beacon(node: TestNode, number: int) -> Beacon:
    """Round `number` of a leader."""
    tenure = Tenure(node.plan.node.name, node.core.inc, 1)
    return Beacon(1, tenure, number, Instant(1, 1), 1200, b"d" * 32, 1)


def grant(node: TestNode, ask: Beacon) -> Grant:
    """The GRANT of `node`."""
    return Grant(1, ask.tenure, ask.round, ask.sent, node.core.inc, is_vote=False)


async def turn(leader: TestNode, voter: TestNode, number: int) -> None:
    """One round and its answer."""
    ask = beacon(leader, number)
    leader.routes.send(voter.plan.node.name, ask)
    await until(lambda: voter.core.said(leader.plan.node.name, ask))
    answer = grant(voter, ask)
    voter.routes.send(leader.plan.node.name, answer)
    await until(lambda: leader.core.said(voter.plan.node.name, answer))


def rounds(node: TestNode, peer: str) -> list[Message]:
    """The messages of `peer` about rounds, in order, with copies."""
    heard = (event.message for event in node.core.messages(peer))
    return [message for message in heard if isinstance(message, Beacon | Grant | Release)]


def frames(node: TestNode, peer: str) -> int:
    """The number of frames that were sent to `peer` by TCP."""
    return node.peers.stats()[peer]["frames_out"]


def test_rounds_that_are_answered_over_udp_do_not_use_tcp() -> None:
    """Only the first round uses both. So does one after a stall of `reach`, hence the long one."""

    async def story() -> None:
        pair = nodes("alpha", "beta", reach_ns=60 * SECOND)
        async with pair["alpha"].running() as alpha, pair["beta"].running() as beta:
            await linked(alpha, beta)
            await turn(alpha, beta, 1)
            await until(lambda: alpha.paths.to("beta").selector.works(now_ns()))
            before = frames(alpha, "beta"), frames(beta, "alpha")
            for number in range(2, TURNS):
                await turn(alpha, beta, number)
            assert (frames(alpha, "beta"), frames(beta, "alpha")) == before
            for node, peer in ((alpha, "beta"), (beta, "alpha")):
                row = node.paths.stats()[peer]
                assert (row["udp"], row["last_round"], row["is_blocked"]) == (True, "udp", False)
            numbers = [m.round for m in rounds(beta, "alpha") if isinstance(m, Beacon)]
            assert numbers == list(range(1, TURNS))

    asyncio.run(story())


def test_rounds_continue_over_udp_when_tcp_is_down() -> None:
    """All connections are closed, and no new one is accepted."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        async with pair["alpha"].running() as alpha, pair["beta"].running() as beta:
            await linked(alpha, beta)
            await turn(alpha, beta, 1)
            for node in (alpha, beta):
                node.peers._listener.close()
                node.core.says_hello = False
            alpha.routes.close("beta", "this test cuts it")
            await until(lambda: not alpha.is_linked("beta") and not beta.is_linked("alpha"))
            for number in range(2, TURNS):
                await turn(alpha, beta, number)
            assert not alpha.is_linked("beta")
            assert len(beta.core.closed("alpha")) == 1

    asyncio.run(story())


def test_rounds_continue_over_tcp_when_datagrams_are_lost() -> None:
    """From the second round on there is always a copy by TCP."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        async with pair["alpha"].running() as alpha, pair["beta"].running() as beta:
            await linked(alpha, beta)
            for node in (alpha, beta):
                for path in node.paths._paths.values():
                    path.endpoint = ("127.0.0.9", 9)  # no node listens there
            for number in range(1, TURNS):
                await turn(alpha, beta, number)
            row = beta.paths.stats()["alpha"]
            assert (row["udp"], row["last_round"], row["received"]) == (False, "tcp", 0)

    asyncio.run(story())


def test_only_one_of_two_copies_is_delivered() -> None:
    """A message that is sent three times arrives three times."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        async with pair["alpha"].running() as alpha, pair["beta"].running() as beta:
            await linked(alpha, beta)
            release = Release(Tenure("alpha", alpha.core.inc, 1), 1, None, gone=False)
            for _ in range(3):
                alpha.routes.send("beta", release)
            last = StateRequest(1, 1)  # by TCP, so it arrives after all copies by TCP
            alpha.routes.send("beta", last)
            await until(lambda: beta.core.said("alpha", last))
            await until(lambda: beta.paths.stats()["alpha"]["copies"] == 3)
            assert rounds(beta, "alpha") == [release] * 3

    asyncio.run(story())


def test_before_a_hello_nothing_goes_by_datagram() -> None:
    """The incarnation of the peer is unknown until then."""

    async def story() -> None:
        pair = nodes("alpha", "beta")
        async with pair["alpha"].running() as alpha:
            alpha.routes.send("beta", beacon(alpha, 1))
            assert alpha.paths.stats()["beta"]["sent"] == 0
            assert alpha.peers.stats()["beta"]["dropped"] == 1

    asyncio.run(story())


def test_a_message_is_encoded_once_for_all_peers() -> None:
    """The copies only differ in the number for each peer."""

    async def story() -> None:
        trio = nodes("alpha", "beta", "gamma")
        alpha, beta, gamma = trio.values()
        async with alpha.running(), beta.running(), gamma.running():
            await linked(alpha, beta)
            await linked(alpha, gamma)
            ask = beacon(alpha, 1)
            alpha.routes.send("beta", StateRequest(1, 1))
            selector = [alpha.paths.to(peer).selector for peer in ("beta", "gamma")]
            before = [each.next_seq() for each in selector]
            alpha.routes.send("beta", ask)
            cached = codec._memory.packed[Beacon]
            alpha.routes.send("gamma", ask)
            assert cached[0] is ask
            assert codec._memory.packed[Beacon] is cached
            assert [each.next_seq() for each in selector] == [number + 2 for number in before]
            await until(lambda: beta.core.said("alpha", ask) and gamma.core.said("alpha", ask))

    asyncio.run(story())

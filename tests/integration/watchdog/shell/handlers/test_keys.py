"""Rotations between nodes on loopback, with real TLS, datagrams and files, without an election."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from ipc.messages import KeyCommand
from tests.integration.links import AUTHKEY, CLUSTER_ID, TestNode, linked, until
from tests.integration.plans import changed, plan_for
from tests.integration.ports import free_port
from tests.integration.watchdog.shell.transport.test_identity import authority, load
from tests.integration.watchdog.shell.transport.test_peers import beacon
from watchdog.core.key_rotation import EARLIER, KeyRing
from watchdog.core.messages import Hello, KeyOffer, KeyState, Message
from watchdog.log.writer import LogWriter
from watchdog.shell.handlers.keys import KeyHandler, KeyStore
from watchdog.shell.transport.refusals import RefusalKind
from watchdog.wire import codec, seal
from watchdog.wire.keyring import key_of

PAIR = ("alpha", "beta")
CORE = {
    "quorum": {"ok": True, "need": 2},
    "coordinator": "alpha",
    "nodes": [{"name": "alpha", "weight": 2}, {"name": "beta", "weight": 1}],
}
OLD, NEW = key_of(AUTHKEY.reveal(), CLUSTER_ID), key_of(b"n" * 32, CLUSTER_ID)
STAGES = (KeyRing(OLD), KeyRing(OLD, new=NEW), KeyRing(NEW, old=OLD), KeyRing(NEW, retired=(OLD,)))


class Member:
    """A node with its keys."""

    def __init__(self, folder: Path, name: str, port: int) -> None:
        (folder / name).mkdir()
        plan = changed(
            plan_for(name, PAIR, port), data_dir=str(folder / name), cluster_id=CLUSTER_ID
        )
        self.node = TestNode(plan)
        self.node.core.say = self._greet
        self.store = KeyStore(plan, AUTHKEY)
        self.rotates = True

    def _greet(self, peer: str, hello: Message) -> None:
        assert isinstance(hello, Hello)
        self.node.routes.send(peer, replace(hello, rotates=self.rotates))

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run it inside of a `with` block."""
        node, descriptor = self.node, os.open(os.devnull, os.O_WRONLY)
        log = LogWriter("test", "node", fd=descriptor)
        self.handler = KeyHandler(
            self.store, node.peers, node.routes.send, node.datagrams.rekey, lambda: CORE, log
        )
        if self.rotates:
            node.peers.on_keys = self.handler.received
        self.handler.apply()
        async with node.running(), asyncio.TaskGroup() as tasks:
            task = tasks.create_task(self.handler.run())
            yield
            task.cancel()
        log.close()
        os.close(descriptor)

    async def order(self, action: str, *, force: bool = False) -> str:
        """The answer to a command."""
        return (await self.handler.command(KeyCommand(action, force), 0)).body["MESSAGE"]

    def waits(self) -> dict[str, str]:
        """Return the members that this node's rotation is waiting for."""
        return self.handler.status("")["waiting_for"]

    def takes_a_round_of(self, other: "Member") -> bool:
        """True if a datagram that the other node seals now reaches the core."""
        path = other.node.paths.to(self.node.plan.node.name)
        number, acknowledged = path.selector.next_datagram(0)
        message = beacon(other.node, number)
        payload = codec.encode(message, path.selector.next_seq())
        self.node.datagrams.receive(path.session.seal(number, acknowledged, payload), "127.0.0.2")
        return self.node.core.said(other.node.plan.node.name, message)


def pair(folder: Path) -> list[Member]:
    """Alpha, which is a quorum by itself, and beta."""
    port = free_port()
    return [Member(folder, name, port) for name in PAIR]


@pytest.mark.parametrize("has_pki", [False, True])
def test_rotations_on_both_nodes_at_once_end_with_one_key(tmp_path: Path, has_pki: bool) -> None:
    """Twice, on the same connection. The core sees no key, so no recording has one."""

    async def story() -> None:
        alpha, beta = pair(tmp_path)
        if has_pki:
            ca = authority(tmp_path)
            alpha.node.peers.identity = load(ca.issue("alpha"), "alpha")
            beta.node.peers.identity = load(ca.issue("beta"), "beta")
        async with alpha.running(), beta.running():
            await linked(alpha.node, beta.node)
            connections = alpha.node.peers.connections()
            for _ in range(2):
                await asyncio.gather(alpha.order("rotate"), beta.order("rotate"))
                await until(lambda: alpha.store.ring.old and not alpha.waits())
                assert "key retire" in await alpha.order("rotate")
                assert "retired" in await alpha.order("retire")
                await until(lambda: not alpha.waits())
                assert alpha.store.ring == beta.store.ring
                assert alpha.takes_a_round_of(beta)
            assert len(beta.store.ring.retired) == 2
            assert alpha.node.peers.connections() == connections
            assert {type(one.message) for one in beta.node.core.messages("alpha")} == {Hello}
            assert alpha.handler.status("alpha")["pki"] == has_pki

    asyncio.run(story())


@pytest.mark.parametrize(("ahead", "behind"), [(1, 0), (1, 1), (2, 1), (2, 2), (3, 1), (3, 2)])
def test_nodes_that_start_at_any_stages_find_each_other(
    tmp_path: Path, ahead: int, behind: int
) -> None:
    """These are all pairs of stages that crashes can leave."""

    async def story() -> None:
        alpha, beta = pair(tmp_path)
        await alpha.store.save(STAGES[ahead])
        await beta.store.save(STAGES[behind])
        async with alpha.running(), beta.running():
            await until(lambda: alpha.store.ring == beta.store.ring == STAGES[max(ahead, 2)])
            await linked(alpha.node, beta.node)
            assert alpha.takes_a_round_of(beta)

    asyncio.run(story())


def test_datagrams_and_exit_releases_of_both_keys_are_accepted_between_stages(
    tmp_path: Path,
) -> None:
    """Nodes do not change over at the same moment."""

    async def story() -> None:
        alpha, beta = pair(tmp_path)
        await alpha.store.save(STAGES[2])
        await beta.store.save(STAGES[1])
        beta.rotates = False
        async with alpha.running(), beta.running():
            await linked(alpha.node, beta.node)
            assert alpha.takes_a_round_of(beta)
            assert beta.takes_a_round_of(alpha)
            for key in (OLD, NEW):
                exit_release = seal.seal_exit_release(
                    key.secret, CLUSTER_ID, "beta", bytes(16), bytes(12)
                )
                alpha.node.datagrams.receive(exit_release, "127.0.0.2")
            assert alpha.node.datagrams.exit_releases == 2

    asyncio.run(story())


def test_an_earlier_version_is_waited_for_until_force_locks_it_out(tmp_path: Path) -> None:
    """It is sent no unknown message. Afterwards all its traffic is refused."""

    async def story() -> None:
        alpha, beta = pair(tmp_path)
        beta.rotates, got = False, []
        beta.node.peers.on_keys = lambda _, message: got.append(type(message))
        async with alpha.running(), beta.running():
            await linked(alpha.node, beta.node)
            await alpha.order("rotate")
            assert alpha.waits() == {"beta": EARLIER}
            assert "may lock out beta" in await alpha.order("retire")
            assert alpha.takes_a_round_of(beta)
            assert "retired" in await alpha.order("retire", force=True)
            assert alpha.node.core.closed("beta")[-1].why == "its authkey was retired"
            assert not alpha.takes_a_round_of(beta)
            exit_release = seal.seal_exit_release(
                OLD.secret, CLUSTER_ID, "beta", bytes(16), bytes(12)
            )
            alpha.node.datagrams.receive(exit_release, "127.0.0.2")
            assert alpha.node.datagrams.exit_releases == 0
            await until(lambda: alpha.node.refusals.count(RefusalKind.WRONG_KEY) > 1)
            assert not alpha.node.is_linked("beta")
            assert not {KeyState, KeyOffer} & set(got)

    asyncio.run(story())


def test_a_member_that_cannot_write_holds_the_rotation_until_it_can(tmp_path: Path) -> None:
    """Its next restart would otherwise lock it out."""

    async def story() -> None:
        alpha, beta = pair(tmp_path)
        beta.store.path.mkdir()
        async with alpha.running(), beta.running():
            assert "cannot write" in await beta.order("rotate")
            await alpha.order("rotate")
            await until(lambda: "cannot store its keys" in alpha.waits()["beta"])
            assert alpha.store.ring.used == OLD
            beta.store.path.rmdir()
            await until(lambda: alpha.store.ring.old == beta.store.ring.old == OLD)

    asyncio.run(story())

"""Requests that the keeper and the service runner send to the guardian."""

import pytest

from watchdog.child.packets import (
    PacketError,
    RequestEnded,
    RestartWanted,
    ServerFound,
    ServerWanted,
    VipsWanted,
    pack,
)
from watchdog.guardian.resources.keeper_handler import KeeperHandler

FOUND = ServerFound(7, 70, is_primary=True, is_alone=True)


class Work:
    """A fake AdminLauncher that records the requested commands."""

    def __init__(self) -> None:
        self.wanted: list[ServerWanted] = []
        self.is_forgotten = False

    def run(self, wanted, answer) -> None:
        self.wanted.append(wanted)
        answer(RequestEnded(wanted.ticket, ok=True, detail=""))

    def drop_pending_replies(self) -> None:
        self.is_forgotten = True


@pytest.mark.parametrize("why", ["", "it has ended"])
def test_a_server_is_registered_and_the_keeper_gets_a_reply(why: str) -> None:
    named: list[ServerFound] = []
    answers: list[RequestEnded] = []
    handler = KeeperHandler(lambda found: named.append(found) or why, Work())
    handler.take(pack(FOUND), answers.append)
    assert named == [FOUND]
    assert answers == [RequestEnded(7, not why, why)]


def test_a_packet_of_lifecheck_is_an_error() -> None:
    """Its sender has a bug, and is killed."""
    with pytest.raises(PacketError):
        KeeperHandler(lambda _: "", Work()).take(pack(RestartWanted(1, "c")), lambda _: None)


def test_an_admin_command_is_passed_to_the_launcher() -> None:
    """Its answer may come hours later, and a new keeper must not get it."""
    work, answers = Work(), []
    handler = KeeperHandler(lambda _: "", work)
    wanted = ServerWanted(8, "start", "beta")
    handler.take(pack(wanted), answers.append)
    assert (work.wanted, answers) == ([wanted], [RequestEnded(8, ok=True, detail="")])
    handler.drop_pending_replies()
    assert work.is_forgotten


def test_the_runner_may_only_release_its_own_hold_on_the_vips():
    handler, released, answers = KeeperHandler(lambda _: "", Work()), [], []
    handler.allow_vips = lambda epoch: released.append(("keeper", epoch))
    handler.services_ready = lambda epoch: released.append(("runner", epoch))
    handler.handle_runner(pack(VipsWanted(1, 5)), answers.append)
    assert (released, answers) == ([("runner", 5)], [RequestEnded(1, ok=True, detail="")])
    with pytest.raises(PacketError):
        handler.handle_runner(pack(FOUND), answers.append)

"""A built-in agent sets no score, and no node waits for one beside it."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    EARLIER,
    MYSQL,
    REDIS,
    UNREAD,
    G,
    at,
    cause,
    choice,
    decided,
    live,
    local,
    peer,
    restarted,
)
from tests.unit.watchdog.resources.services.rules.guards.test_step import first, sending
from watchdog.resources.services.rules.blockers import quoted
from watchdog.resources.services.rules.decision import Verdict
from watchdog.resources.services.rules.payload import ServicesPayload, read
from watchdog.resources.services.rules.state import AgentVerdict


@pytest.mark.parametrize("engine", ["redis", "mariadb"])
def test_a_builtin_instance_is_promoted_beside_an_equal_one_with_a_score(engine):
    service = local(replace(REDIS, kind="builtin", target=engine), sample=at(9))
    state = first(live(has_scores=True), peer("b", live(G, at(9), score=100)), service=service)
    assert state.decisions["db"].verdict is Verdict.PROMOTE


@pytest.mark.parametrize(("position", "verdict"), [(9, Verdict.PROMOTE), (10, Verdict.YIELD)])
def test_an_ocf_instance_judges_a_builtin_peer_by_its_position(position, verdict):
    service = local(MYSQL, sample=at(9), agent=AgentVerdict(1, quoted("waiting for GTIDs")))
    other = peer("b", live(G, at(position)))
    assert first(live(), other, service=service, epoch=3).decisions["db"].verdict is Verdict.WAIT
    other = sending(other, builtin=read(ServicesPayload(builtin=("db",)).text).builtin)
    assert first(live(), other, service=service, epoch=3).decisions["db"].verdict is verdict


def test_mariadb_keeps_a_commit_that_only_a_restarted_replica_has_confirmed():
    def why(other, plan=MYSQL):
        return cause(decided(choice(live(G, at(8)), other, plan=plan, ignores_scores=True)).why)

    assert why(restarted(G, UNREAD, "starting")) == why(restarted(G, UNREAD)) == "POSITION_PENDING"
    assert why(restarted(G, at(9))) == "OLDER_DATA"
    assert not why(restarted(G, at(8)))
    assert not why(restarted(EARLIER, at(9)))
    assert not why(restarted(G, UNREAD, "stopped"))
    assert not why(restarted(G, UNREAD, "starting", is_source=True))
    assert not why(restarted(G, UNREAD, "starting"), REDIS)

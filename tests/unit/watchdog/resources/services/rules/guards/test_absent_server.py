"""When MariaDB leaves the lead to a server that it does not reach."""

from dataclasses import replace

from tests.unit.watchdog.resources.services.rules.guards.support import (
    MYSQL,
    RECORD,
    REDIS,
    G,
    at,
    cause,
    choice,
    decided,
    election,
    live,
    local,
    restarted,
)
from watchdog.resources.services.rules import phases
from watchdog.resources.services.rules.absence import ABSENT_MS
from watchdog.resources.services.rules.promotion import PromotionState
from watchdog.resources.services.rules.state import DataStamp
from watchdog.resources.services.rules.succession import across_cut

MARIADB = replace(MYSQL, target="/mariadb", synchronous_fallback=True)
OURS = RECORD._replace(primary="a", replicas=("b",))
VERIFIED = local(MARIADB, sample=at(9), stamp=DataStamp(5, G))


def alone(instance, **changes):
    found = choice(instance, service=VERIFIED, absent={"b": ABSENT_MS}, age_ms=ABSENT_MS)
    return found._replace(**changes)


LAST_PRIMARY = alone(restarted(G, at(9), is_source=True), record=OURS)


def gives_way(*choices, servers="ab", is_relayed=True):
    state = PromotionState("a", {}, {}, {x.name: x for x in choices}, absent={"b": 0})
    state = state._replace(decisions={x.name: decided(x) for x in choices})
    inputs = election(servers=dict.fromkeys(servers, ""), has_indirect_candidate=is_relayed)
    return cause(across_cut(state, inputs))


def test_a_stopped_primary_gives_way_only_to_a_replica_with_every_acknowledged_write():
    down = LAST_PRIMARY._replace(service=local(MARIADB, phases.Stopped()))
    assert gives_way(down) == "NOT_RUNNING"
    assert not gives_way(LAST_PRIMARY)
    assert not gives_way(down, is_relayed=False)
    assert not gives_way(down, servers="abc")
    assert not gives_way(down._replace(record=OURS._replace(replicas=(), is_alone=True)))
    assert not gives_way(down._replace(data=choice(restarted(is_forced=True)).data))
    assert not gives_way(down, choice(live(), plan=replace(REDIS, name="cache")))


def test_a_replica_returns_the_lead_only_after_it_has_long_been_unable_to_promote():
    assert gives_way(alone(restarted(G, at(9)))) == "PEER_WAS_PRIMARY"
    assert not gives_way(alone(restarted(G, at(9)), age_ms=ABSENT_MS - 1))
    assert not gives_way(alone(live(G, at(9))))

"""The Redis replica b has a replication ID that its primary a has not reported."""

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import service
from watchdog.resources.services.rules.choice import PromotionChoice
from watchdog.resources.services.rules.payload import DataRank, ServiceRow
from watchdog.resources.services.rules.rank import Instance, LocalData
from watchdog.resources.services.rules.state import ReplicationSample, ServiceState
from watchdog.resources.services.rules.tampering import Origin, is_tampered

SERVERS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}
COMPLETE, RANKLESS = DataRank(generation=1, is_live=True), DataRank(is_syncing=True)


def loses_rank(host, params, **sharers):
    state = ServiceState(service("db", kind="ocf", target="/redis", params=params))
    sample = ReplicationSample({"new": 1}, {"new": 1}, is_known=True)
    peers = {node: Instance(ServiceRow(), rank, sample) for node, rank in sharers.items()}
    choice = PromotionChoice("b", state, LocalData(COMPLETE), instances=peers)
    origin = Origin("new", host=host, is_linked=True, has_other_port=bool(params))
    return is_tampered(state, choice, Origin("old"), origin, SERVERS)


def test_the_tunnel_of_the_ocf_agent_is_not_a_foreign_source():
    params = {"tunnel_port_map": "a:7001;b:7002"}
    assert not loses_rank("127.0.0.1", params)
    assert not loses_rank("localhost", params | {"tunnel_host": "localhost"})
    assert loses_rank("10.0.0.9", params)
    assert loses_rank("127.0.0.1", {})


@pytest.mark.parametrize("host", ["10.0.0.9", SERVERS["c"]])
def test_a_peer_that_has_lost_its_rank_does_not_vouch_for_the_id(host):
    assert loses_rank(host, {}, c=RANKLESS)
    assert not loses_rank(host, {}, c=COMPLETE)


def test_a_new_replica_may_report_the_id_before_the_primary_does():
    assert not loses_rank(SERVERS["a"], {}, c=RANKLESS)

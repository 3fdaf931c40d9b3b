"""Whether the VIP may lead to the server of this node."""

from typing import Any

import pytest

from watchdog.resources.api import ClusterView, PeerView, ResourceReport
from watchdog.resources.postgresql.rules.payload import KeeperPayload, read, write
from watchdog.resources.postgresql.rules.record import KeeperRecord, PrimaryRecord
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState
from watchdog.resources.postgresql.rules.validator import (
    FORK_LOOKS,
    START_MS,
    PrimaryValidator,
)
from watchdog.status.reasons import Reason, ReasonCode

PRIMARY = ServerState(ServerRole.PRIMARY, "", 7, 1, 100)
STANDBY = ServerState(ServerRole.STANDBY, "", 7, 1, 100)
STARTING = ServerState(ServerRole.STARTING, "the database system is starting up")
ABSENT = ServerState(ServerRole.ABSENT, "it does not run")
A_WRITES = PrimaryRecord(8, 7, 1, "a")
A_CLAIMS = A_WRITES._replace(epoch=9)
B_WRITES = PrimaryRecord(8, 7, 1, "b")
B_WROTE = PrimaryRecord(8, 7, 2, "b")


def said(line: PrimaryRecord) -> str:
    """The note of a keeper that remembers this line."""
    return write(KeeperPayload(line, is_manual=True))


def council(epoch: int = 0, coordinator: str | None = None, **notes: Any) -> ClusterView:
    """Three members of weight 1. `notes`: the lines that others remember."""
    others = (PeerView(name, 1, "" if line is None else said(line)) for name, line in notes.items())
    return ClusterView(epoch, "a" if epoch else coordinator, 2, tuple(others), 1)


def judge(
    *looks: ServerState, line: PrimaryRecord | None = None, facts: ClusterView | None = None
) -> PrimaryValidator:
    """The keeper of node a, after these looks."""
    made = PrimaryValidator("a", KeeperRecord(line), has_server=True)
    if facts is not None:
        made.convened(facts)
    for number, server in enumerate(looks):
        made.looked(server, 1000 * number)
    return made


def settle(made: PrimaryValidator) -> ResourceReport:
    """Store what must be stored, and decide."""
    if (wanted := made.to_save()) is not None:
        made.saved(wanted)
    assert made.to_save() is None
    return made.decide()


def claim(found: ResourceReport):
    """A statement with the line in place of its whole note."""
    return found.ineligible_text, read(found.payload, "a").line, found.ready_epoch, found.warning


@pytest.mark.parametrize(
    ("server", "why"),
    [
        (PRIMARY, ""),
        (STANDBY, "PostgreSQL: a standby"),
        (STARTING, "PostgreSQL: the database system is starting up"),
        (ABSENT, "PostgreSQL: it does not run"),
        (
            ServerState(ServerRole.REFUSING, "no entry in pg_hba.conf"),
            "PostgreSQL: no entry in pg_hba.conf",
        ),
    ],
)
def test_only_a_primary_may_lead(server: ServerState, why: str) -> None:
    """The VIP leads to a server that takes writes, or to nobody."""
    assert judge(server).decide().ineligible_text == why


def test_nothing_leads_before_the_first_look() -> None:
    """The server may be a standby."""
    assert judge().decide().ineligible_text == "PostgreSQL: not looked at yet"


# --- the line


def test_the_vips_wait_until_a_quorum_agrees() -> None:
    """One member and this node are a quorum of three."""
    made = judge(PRIMARY, facts=council(epoch=9, b=None, c=None))
    assert claim(settle(made)) == ("", A_CLAIMS, 0, "")
    made.convened(council(epoch=9, b=A_CLAIMS, c=None))
    assert made.decide().ready_epoch == 9


def test_the_agreement_to_an_earlier_claim_does_not_count() -> None:
    """The member may have agreed to another node since."""
    made = judge(PRIMARY, line=A_WRITES, facts=council(epoch=9, b=A_WRITES, c=A_WRITES))
    assert settle(made).ready_epoch == 0


def test_the_own_memory_counts_only_when_it_is_on_the_disk() -> None:
    """After a power cut nobody would remember."""
    made = judge(PRIMARY, facts=council(epoch=9, b=A_CLAIMS))
    assert made.decide().ready_epoch == 0
    assert settle(made).ready_epoch == 9


def test_a_standby_remembers_the_line_of_the_coordinator() -> None:
    """And repeats it in its note."""
    made = judge(STANDBY, facts=council(coordinator="b", b=B_WROTE, c=None))
    assert settle(made).payload == said(B_WROTE)


def test_a_line_counts_only_from_its_own_node_while_that_one_leads() -> None:
    """A server that was promoted by mistake must not stop the others."""
    for facts in (
        council(coordinator="c", b=B_WROTE, c=None),
        council(coordinator="c", c=B_WROTE),
        council(b=B_WROTE),
    ):
        assert settle(judge(STANDBY, line=A_WRITES, facts=facts)).payload == said(A_WRITES)


def test_an_old_primary_stays_out_although_only_a_witness_remembers_the_new_one() -> None:
    """The new primary is down at this moment."""
    made = judge(PRIMARY, line=A_WRITES, facts=council(w=B_WROTE))
    assert "an old primary" in settle(made).ineligible_text
    made.convened(council(epoch=9, w=B_WROTE))
    found = settle(made)
    assert ("an old primary" in found.ineligible_text, found.ready_epoch) == (True, 0)
    assert claim(found)[1] == A_WRITES, "it must not claim its own line again"


def test_after_an_outage_of_all_nodes_the_last_primary_leads_again() -> None:
    """Everything was read from the disks."""
    made = judge(PRIMARY, line=A_WRITES, facts=council(epoch=9, b=A_CLAIMS))
    assert claim(settle(made)) == ("", A_CLAIMS, 9, "")


def test_a_standby_that_an_operator_promoted_after_a_failure_leads() -> None:
    """No other node leads meanwhile."""
    promoted = PRIMARY._replace(timeline=2)
    made = judge(*[promoted] * 9, line=B_WRITES, facts=council(c=B_WRITES))
    assert settle(made).ineligible_text == ""


def test_a_server_that_became_a_primary_beside_another_one_never_leads() -> None:
    """The rows of the other one are missing there. It may lead again after it was a standby."""
    promoted, line = PRIMARY._replace(timeline=2), B_WRITES
    made = judge(*[promoted] * FORK_LOOKS, line=line, facts=council(coordinator="b", b=line))
    fork = "PostgreSQL: it became a primary without the lead, so rows of other nodes may be missing"
    assert settle(made).ineligible_text == fork
    made.convened(council())
    made.looked(ABSENT, 0)
    made.looked(promoted, 0)
    assert settle(made).ineligible_text == fork
    made.looked(STANDBY, 0)
    settle(made)
    made.looked(PRIMARY._replace(timeline=3), 0)
    assert settle(made).ineligible_text == ""


def test_a_moment_with_two_primaries_is_no_fork() -> None:
    """The election notices the death of a coordinator later than an operator may act."""
    promoted, line = PRIMARY._replace(timeline=2), B_WRITES
    made = judge(*[promoted] * (FORK_LOOKS - 1), line=line, facts=council(coordinator="b", b=line))
    made.convened(council())
    made.looked(promoted, 0)
    assert settle(made).ineligible_text == ""


# --- a server that does not answer


def test_a_primary_that_recovers_keeps_its_place_for_a_while() -> None:
    """PostgreSQL starts again by itself after the crash of one backend."""
    made = judge(PRIMARY, STARTING)
    assert made.decide().ineligible_text == ""
    made.looked(STARTING, 1000 + START_MS - 1)
    assert made.decide().ineligible_text == ""
    made.looked(STARTING, 1000 + START_MS)
    assert made.decide().ineligible_text == "PostgreSQL: the database system is starting up"


def test_a_recovering_server_gets_no_new_consent() -> None:
    """The VIP would lead to a server that refuses connections."""
    made = judge(PRIMARY, STARTING, line=A_WRITES, facts=council(epoch=9, b=A_CLAIMS))
    assert settle(made).ready_epoch == 0


def test_a_primary_that_does_not_let_the_keeper_in_only_alarms() -> None:
    """Used-up connections and a wrong pg_hba.conf move nothing, however long."""
    made = judge(PRIMARY, *[ServerState(ServerRole.REFUSING, "too many clients")] * 99)
    found = made.decide()
    assert found.ineligible_text == ""
    assert found.warning == "PostgreSQL does not let the keeper in: too many clients"


def test_a_dead_primary_gives_up_its_place_at_once() -> None:
    """Another node may take over."""
    assert judge(PRIMARY, ABSENT).decide().ineligible_text == "PostgreSQL: it does not run"


def test_a_witness_remembers_and_never_leads() -> None:
    """It has no server."""
    made = PrimaryValidator("a", KeeperRecord(), has_server=False)
    made.convened(council(coordinator="b", b=B_WROTE))
    assert settle(made) == ResourceReport(
        Reason(ReasonCode.POSTGRESQL, "this node has no PostgreSQL"),
        payload=write(KeeperPayload(B_WROTE)),
        record=write(KeeperPayload(B_WROTE)),
    )

"""What is refused before a change of the members moves anything."""

import pytest

from ipc.messages import ChangeMembers
from tests.unit.watchdog.shell import samples
from watchdog.shell.handlers.member_edit import EditError
from watchdog.shell.handlers.member_request import PreparedChange, prepare


def removing(name: str, beta: dict[str, bool] | None = None, **facts: object) -> PreparedChange:
    """Prepare the removal of a node while alpha is coordinator."""
    core = samples.core_status() | facts
    core["nodes"][1].update(beta or {})
    return prepare(ChangeMembers({}, (name,), {}), samples.plan(), core)


def test_only_a_leaving_coordinator_needs_a_successor() -> None:
    """A PostgreSQL standby qualifies although it is eligible only after the handover."""
    assert removing("beta").body["successor"] is None
    assert removing("alpha").body["successor"] == "beta"
    assert removing("alpha", {"eligible": False, "heir": True}).body["successor"] == "beta"
    with pytest.raises(EditError, match="no member that stays can take over"):
        removing("alpha", {"eligible": False})


def test_the_members_that_stay_must_have_a_quorum() -> None:
    """The dead node can be removed, a living one cannot."""
    order = removing("beta", {"reachable": False})
    assert [seat.name for seat in order.change.seats] == ["alpha", "gamma"]
    with pytest.raises(EditError, match="Start or remove beta first"):
        removing("gamma", {"reachable": False})


@pytest.mark.parametrize(
    ("facts", "words"),
    [
        ({"quorum": {"ok": False}}, "this node has no quorum"),
        ({"coordinator": None}, "no coordinator"),
        ({"membership": {"standing": "removed"}}, "run the command on a member"),
    ],
)
def test_a_node_without_quorum_or_coordinator_refuses(facts: dict, words: str) -> None:
    """The refusal is immediate, and applies to a dry run too."""
    with pytest.raises(EditError, match=words):
        removing("beta", **facts)

"""The verdicts of the health sources."""

import pytest

from watchdog.core.events import INFORM, LifecheckReported, StandingReported, Verdict
from watchdog.core.health.sources import NOT_SEEN, SOURCES_MAX, HealthSources


def said(
    subject: str, verdict: Verdict = Verdict.DEAD, source: str = "lifecheck", epoch: int = 0
) -> LifecheckReported:
    """A verdict with a reason."""
    return LifecheckReported(subject, verdict, f"{source}: {subject}", source, epoch)


@pytest.mark.parametrize("verdict", [Verdict.ALIVE, Verdict.UNKNOWN])
def test_a_source_can_withdraw_its_own_verdicts(verdict: Verdict) -> None:
    """UNKNOWN takes back a DEAD as well."""
    sources = HealthSources("a")
    assert sources.reported(said("b"))
    assert not sources.reported(said("b"))
    assert sources.dead_peers() == {"b"}
    assert sources.reported(said("b", verdict))
    assert not sources.reported(said("b", verdict))
    assert sources.dead_peers() == set()


def test_a_source_cannot_withdraw_the_verdicts_of_another() -> None:
    """An "alive" of an operator does not overrule the lifecheck."""
    sources = HealthSources("a")
    sources.reported(said("b"))
    sources.reported(said("b", source=INFORM))
    sources.reported(said("b", Verdict.ALIVE, INFORM))
    assert sources.dead_peers() == {"b"}


def test_the_verdicts_of_a_source_end_with_it() -> None:
    """Then nothing is known, which never moves the VIP."""
    sources = HealthSources("a")
    sources.reported(said("a"))
    sources.reported(said("b"))
    assert sources.called_dead() == {"lifecheck": {"a": "lifecheck: a", "b": "lifecheck: b"}}
    sources.standing_reported(StandingReported("lifecheck", 5, "no gateway"))
    sources.forget("lifecheck")
    sources.forget("never heard of")
    assert (sources.own_failure(), sources.dead_peers()) == ("", set())
    assert (sources.handicap, sources.veto, sources.called_dead()) == (0, "", {})


def test_a_restart_of_a_member_ends_the_verdict_of_an_operator() -> None:
    """A restart of the member ends it. Verdicts of other sources stay."""
    sources = HealthSources("a")
    sources.restarted("b")
    sources.reported(said("b", source=INFORM))
    sources.reported(said("c", source=INFORM))
    sources.reported(said("b"))
    sources.restarted("b")
    assert sources.dead_peers() == {"b", "c"}
    sources.forget("lifecheck")
    assert sources.dead_peers() == {"c"}


def test_a_fault_of_this_node_has_its_reason() -> None:
    """An operator must be able to see why the VIP moved."""
    sources = HealthSources("a")
    assert sources.own_failure() == ""
    sources.reported(said("a"))
    assert sources.own_failure() == "lifecheck: a"
    sources.reported(LifecheckReported("a", Verdict.DEAD, ""))
    assert sources.own_failure() == "called dead"


def test_a_service_that_runs_where_the_vip_is_counts_in_its_epoch_only() -> None:
    """It never counts against a standby, nor in a later tenure."""
    sources = HealthSources("a")
    sources.reported(said("a", epoch=7))
    assert sources.own_failure() == ""
    assert sources.own_failure(6) == ""
    assert sources.own_failure(7) == "lifecheck: a"


def test_the_greatest_handicap_and_any_veto_count() -> None:
    """Several sources may lower the priority, but they are not added up."""
    sources = HealthSources("a")
    assert (sources.handicap, sources.veto) == (0, "")
    sources.standing_reported(StandingReported("one", 5, ""))
    sources.standing_reported(StandingReported("two", 3, "no gateway"))
    sources.standing_reported(StandingReported("three", -3, ""))
    assert (sources.handicap, sources.veto) == (5, "no gateway")


def test_there_is_a_bound_on_sources() -> None:
    """The control socket accepts fewer clients than that."""
    sources = HealthSources("a")
    for number in range(SOURCES_MAX):
        assert sources.reported(said("b", source=f"client {number}"))
    assert not sources.reported(said("c", source="one more"))
    sources.standing_reported(StandingReported("one more", 1, "x"))
    assert (sources.dead_peers(), sources.handicap) == ({"b"}, 0)


def place(elsewhere: str | None, source: str = "lifecheck") -> StandingReported:
    """A report of this source about where the service is."""
    return StandingReported(source, 0, "", elsewhere=elsewhere)


def test_the_last_service_location_stays_valid_while_the_lifecheck_is_gone() -> None:
    """The death of a lifecheck must move the VIP neither away nor here."""
    sources = HealthSources("a", ["lifecheck"])
    assert sources.elsewhere == NOT_SEEN
    sources.standing_reported(place(None))
    assert sources.elsewhere
    sources.standing_reported(place(""))
    assert sources.elsewhere is None
    sources.standing_reported(place("db: status 503"))
    sources.forget("lifecheck")
    assert sources.elsewhere.text == "not here: db: status 503"


def test_the_vip_waits_for_every_source_that_locates_the_service() -> None:
    """One of them may start later than the other, or have another answer."""
    sources = HealthSources("a", ["lifecheck", "keeper"])
    sources.standing_reported(place("", "lifecheck"))
    assert sources.elsewhere == NOT_SEEN
    sources.standing_reported(place("a standby", "keeper"))
    sources.forget("keeper")
    assert sources.elsewhere.text == "not here: a standby"
    sources.standing_reported(place("", "keeper"))
    assert sources.elsewhere is None


def test_the_location_reported_by_an_external_source_ends_with_that_source() -> None:
    """The source may never come back, and no other one could correct it."""
    sources = HealthSources("a")
    sources.standing_reported(place("moved", "mine#3"))
    assert sources.elsewhere.text == "not here: moved"
    sources.forget("mine#3")
    assert sources.elsewhere is None

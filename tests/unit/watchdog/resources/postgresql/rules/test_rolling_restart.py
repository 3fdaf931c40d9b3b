"""The plan of `quorumdog postgresql restart`. The primary is on a."""

import itertools

import pytest

from watchdog.resources.postgresql.rules import rolling_restart
from watchdog.resources.postgresql.rules.rolling_restart import InPlace, Servers, plan

OLD, RAISED, LOWERED, BOTH = [100, 8], [200, 8], [50, 8], [50, 16]


def survey(configured=OLD, **changes):
    limits = {"running": OLD, "replayed": OLD, "configured": configured}
    limits |= {"extensions": 1, "awaits_extension": False}
    return limits | {"pending": "", "has_old_programs": False, "digest": 1, "position": 9} | changes


def cluster(a, b=None, c=None, **changes):
    return Servers({"a": a, "b": b or a, "c": c or b or a}, "a", ["b", "c"])._replace(**changes)


def outline(servers):
    return [x.in_place or (f"to {x.successor}" if x.successor else x.node) for x in plan(servers)]


def after(servers, step):
    """Restart a server as PostgreSQL and the keeper would."""
    primary, own = step.successor or servers.primary, servers.surveys[step.node]
    least = own["configured"] if step.in_place else servers.surveys[servers.primary]["running"]
    own = own | {"running": [*map(max, own["configured"], least)], "pending": ""}
    return servers._replace(surveys={**servers.surveys, step.node: own}, primary=primary)


@pytest.mark.parametrize(
    ("own", "expected"),
    [
        (survey(), []),
        (survey(pending="shared_buffers"), ["b", "c", "to b"]),
        (survey(has_old_programs=True), ["b", "c", "to b"]),
        (survey(RAISED), ["b", "c", "to b"]),
        (survey(LOWERED, pending="shared_buffers"), [InPlace.LOWERED_LIMIT, "b", "c"]),
        (survey(BOTH), ["b", "c", InPlace.LOWERED_LIMIT, "b", "c"]),
    ],
)
def test_the_order_depends_on_what_has_changed(own, expected):
    assert outline(cluster(own)) == expected


def test_every_plan_keeps_the_standbys_able_to_follow_and_can_be_resumed_at_any_step():
    choices = [survey(x, pending=y) for x in (OLD, RAISED, LOWERED, BOTH) for y in ("", "port")]
    for servers in itertools.starmap(cluster, itertools.product(choices, repeat=3)):
        if any(rolling_restart.shortfalls(servers)):
            continue
        now = servers
        for step in plan(servers):
            assert rolling_restart.is_next(step, plan(now))
            now = after(now, step)
            least = now.surveys[now.primary]["running"]
            assert all([*map(min, x["running"], least)] == least for x in now.surveys.values())
        assert plan(now) == []
        assert all(x["running"] == x["configured"] for x in now.surveys.values())


def test_a_limit_that_was_raised_only_on_the_primary_is_reported():
    servers = cluster(survey(RAISED), c=survey())
    assert [*rolling_restart.shortfalls(servers)] == [("c", "max_connections", 100, 200)]


def test_the_primary_stays_if_a_switchover_would_lose_something():
    own = survey(pending="shared_preload_libraries")
    assert outline(cluster(own, survey(digest=2))) == [InPlace.OTHER_SETTINGS]
    assert outline(cluster(own, survey(digest=2), survey())) == ["to c"]
    assert outline(cluster(own, survey(), would_lose_slots=True)) == [InPlace.LOGICAL_SLOTS]
    assert outline(cluster(own, survey(), successors=[])) == [InPlace.NO_SUCCESSOR]


def test_a_confirmed_switchover_is_dropped_if_a_logical_slot_has_appeared():
    servers = cluster(survey(), forced=frozenset("a"))
    (step,) = plan(servers)
    assert not rolling_restart.is_next(step, plan(servers._replace(would_lose_slots=True)))


def test_a_delayed_standby_keeps_its_limit_until_it_has_replayed_the_lower_one():
    assert outline(cluster(survey(LOWERED), delayed=frozenset("c"))) == [InPlace.LOWERED_LIMIT, "b"]


def test_a_standby_has_caught_up_once_it_has_the_wal_and_the_limits_of_the_primary():
    assert rolling_restart.has_caught_up(cluster(survey()), "b", 9)
    assert not rolling_restart.has_caught_up(cluster(survey()), "b", 10)
    assert not rolling_restart.has_caught_up(cluster(survey(running=LOWERED), survey()), "b", 9)


def test_the_settings_of_extensions_must_agree_only_if_one_is_pending():
    own, other = (
        survey(pending="pg_stat_statements.max", awaits_extension=True),
        survey(extensions=2),
    )
    assert outline(cluster(own, other)) == [InPlace.OTHER_SETTINGS]
    assert outline(cluster(own, other, survey())) == ["to c"]
    assert outline(cluster(survey(pending="shared_buffers"), other)) == ["to b"]

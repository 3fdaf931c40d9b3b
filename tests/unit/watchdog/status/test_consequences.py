"""One fault is one problem, whatever its wording."""

import zlib

import pytest

from tests.compatibility import problems, situations
from tests.compatibility.situations import scene_of
from watchdog.conditions import model, text
from watchdog.conditions.catalog import CONDITIONS
from watchdog.conditions.cluster import DATABASE_NOWHERE
from watchdog.conditions.codes import Code
from watchdog.status import health


@pytest.mark.parametrize("place", ["standby", "peer"])
def test_a_mistyped_vip_is_not_also_blamed_on_the_network(place):
    scene = situations.scene_of(f"node_alarm VIP_UNSEEN, {place}")
    scene.publish("role", situations.ROLE | {"vips": ["10.0.0.10/24"], "vip_digest": "other"})
    found = [one["code"] for one in health.problems(scene.reply()) if one["node"] == "b"]
    assert found == [Code.VIPS_MISSING]


@pytest.mark.slow
def test_rewording_every_message_changes_no_decision(monkeypatch):
    names = [x for x in problems.released("0.4.0").effects if x.split()[0] in situations.DERIVED]
    names += [f"story {name}" for name in situations.STORIES]

    def decisions():
        return {name: problems.observed(name, CONDITIONS) | {"advises": ""} for name in names}

    before, render = decisions(), text.render
    for module in (text, model):
        monkeypatch.setattr(module, "render", lambda *x: str(zlib.crc32(render(*x).encode())))
    assert decisions() == before


@pytest.mark.parametrize(("role", "is_unprepared"), [("not_set_up", True), ("stopped", False)])
def test_the_roles_of_the_servers_tell_whether_any_database_was_prepared(role, is_unprepared):
    scene = scene_of("server no coordinator, standby")
    for name in scene.rows:
        scene.publish("postgresql", {"role": "reworded", "role_code": role}, name)
    texts = [one["text"] for one in scene.reply()["failover"]["problems"]]
    assert (DATABASE_NOWHERE.cause in texts) is is_unprepared

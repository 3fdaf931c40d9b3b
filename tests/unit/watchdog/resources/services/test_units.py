"""The drop-ins of units, with a systemd for which every unit has an enabled socket."""

import asyncio

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import PAIR
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups
from watchdog.resources.services import units


@pytest.fixture(autouse=True)
def systemd(monkeypatch, tmp_path) -> None:
    async def systemctl(*args: str) -> str:
        await asyncio.sleep(0)
        return f"UnitFileState=enabled\nTriggeredBy={args[-1].replace('.service', '.socket')}"

    monkeypatch.setattr(units, "_systemctl", systemctl)
    for name, directory in (("UNIT_DIRECTORY", "run"), ("PERSISTENT_DIRECTORY", "etc")):
        (tmp_path / directory).mkdir()
        monkeypatch.setattr(units, name, tmp_path / directory)


def test_units_that_are_bound_at_the_same_time_all_stay_loaded(tmp_path) -> None:
    """Otherwise systemd forgets that one was stopped on request."""

    async def bind_all() -> None:
        await asyncio.gather(*(drop_ins.bind(f"{x.name}.service", x) for x in PAIR))

    drop_ins = units.UnitDropIns(ServiceGroups("absent"))
    drop_ins.managed |= {"", "app.service", "data.service"}
    asyncio.run(bind_all())
    text = (tmp_path / "run/system.slice.d/zz-absent.conf").read_text()
    assert text == "[Unit]\nBefore=app.service data.service\n"


def test_a_unit_can_start_after_a_reboot_has_renamed_the_cgroups(tmp_path) -> None:
    before, after = ServiceGroups(f"{PREFIX}1a"), ServiceGroups(f"{PREFIX}2b")
    asyncio.run(units.UnitDropIns(before).bind("data.service", PAIR[0]))
    asyncio.run(units.UnitDropIns(after).prune(["data"]))
    texts = [path.read_text() for path in tmp_path.glob("etc/*.d/*.conf")]
    assert [after.start_pattern("data") in text for text in texts] == [True, True]


def test_a_part_has_the_permits_of_exactly_the_services_that_it_belongs_to(tmp_path) -> None:
    def permits() -> list[str]:
        text = "".join(path.read_text() for path in tmp_path.glob("*/part.service.d/*"))
        return [plan.name for plan in PAIR if groups.start_pattern(plan.name) in text]

    async def scenario() -> None:
        for plan in PAIR:
            await drop_ins.bind(f"{plan.name}.service", plan, ["part.service"])
        assert permits() == ["data", "app"]
        drop_ins.unbind("data")
        await drop_ins.reload()
        assert permits() == ["app"]
        await drop_ins.bind("app.service", PAIR[1])
        assert not list(tmp_path.glob("*/part.*"))

    groups = ServiceGroups("absent")
    drop_ins = units.UnitDropIns(groups)
    asyncio.run(scenario())

"""What is read from DRBD's state and configuration."""

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import service
from tests.unit.watchdog.resources.services.rules.test_drbd import SAFE, plan
from watchdog.resources.agents.calls import CloneEvent, notify_attributes
from watchdog.resources.services.rules import drbd
from watchdog.resources.services.rules.drbd_state import read_state
from watchdog.resources.services.rules.state import ServiceState


def test_the_score_of_another_agent_does_not_count_against_its_replica():
    redis = service("db", kind="ocf", target="/redis", where="promoted")
    assert not drbd.may_be_behind(redis, 1)


@pytest.mark.parametrize("cause", ["no", "user", "fencing", "user,fencing"])
def test_writes_count_as_suspended_only_if_they_wait_for_the_handler_alone(cause):
    state = read_state(f"exists resource suspended:{cause}\nexists device minor:0")
    assert state.is_suspended == (cause == "fencing")


def test_the_configuration_file_of_the_agent_is_checked():
    assert "/etc/drbd.conf" in drbd.dump_command(plan())
    assert "/srv/drbd.conf" in drbd.dump_command(plan(drbdconf="/srv/drbd.conf"))


def test_an_explicit_protocol_c_is_safe():
    assert drbd.unsafe_settings(plan(), f"{SAFE}protocol C;") == []


@pytest.mark.parametrize("script", ["crm-fence-peer.9.sh", "stonith_admin-fence-peer.sh"])
def test_a_leftover_handler_of_pacemaker_is_found(script):
    assert drbd.has_pacemaker_handler(f"{SAFE}fence-peer /usr/lib/drbd/{script};")
    assert not drbd.has_pacemaker_handler(SAFE)


@pytest.mark.parametrize(
    ("line", "is_safe"),
    [
        ("allow-two-primaries;", False),
        ("allow-two-primaries \tyes;", False),
        ("allow-two-primaries no;", True),
        ("after-sb-0pri discard-younger-primary;", False),
        ("after-sb-0pri   discard-zero-changes;", True),
        ("after-sb-1pri discard-secondary;", False),
        ("after-sb-2pri call-pri-lost-after-sb;", False),
        ("rr-conflict violently;", False),
    ],
)
def test_drbd_may_neither_have_two_primaries_nor_discard_data(line, is_safe):
    found = drbd.unsafe_settings(plan(), SAFE, SAFE + line)
    assert [x.verb for x in found] == ([] if is_safe else ["remove"])
    assert drbd.excludes_second_writer(ServiceState(plan(), unsafe_settings=found)) == is_safe


def test_the_agent_does_not_take_a_lost_primary_for_a_running_one():
    found = notify_attributes(plan(), CloneEvent("post", "demote", "a"), "ab", {"b": "running"})
    assert found["notify_master_uname"] == found["notify_stop_uname"] == "a"


def test_a_service_other_than_drbd_does_not_exclude_a_second_writer():
    assert not drbd.excludes_second_writer(ServiceState(service("db", where="promoted")))


def test_the_disk_is_blamed_only_for_a_score_that_has_no_other_meaning():
    assert "not UpToDate" in drbd.why_behind(plan(), 10)
    assert "disconnected" in drbd.why_behind(plan(adjust_master_score="0 10 10 10000"), 10)

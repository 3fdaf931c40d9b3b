"""The advice of an older daemon."""

from tests.compatibility import situations
from watchdog.cli.common.remedies import current_remedy
from watchdog.cli.monitoring.status_text import render
from watchdog.conditions.postgresql_replication import (
    PAIR_BLOCKS_COMMITS,
    TWO_SERVERS_BLOCK_COMMITS,
)

CODE = "postgresql_synchronous_blocks_commits"
OF_0_4_0 = "add a third server, or clear synchronous_standby_names on the primary"


def test_status_names_the_fallback_and_the_upgrade_that_an_older_daemon_does_not_know():
    body = situations.scene_of("story standby crashed").reply()
    body["failover"]["problems"][0] |= {"code": CODE, "remedy": OF_0_4_0}
    text = " ".join(render(body, 100).split())
    assert "synchronous_fallback = true in [postgresql] and run 0.5.0 or newer on all" in text


def test_the_replacement_is_the_advice_of_this_version():
    assert current_remedy(CODE, OF_0_4_0) == PAIR_BLOCKS_COMMITS.remedy


def test_other_advice_is_unchanged():
    assert current_remedy("postgresql_synchronous_blocks_failover", OF_0_4_0) == OF_0_4_0
    with_non_members = TWO_SERVERS_BLOCK_COMMITS.remedy
    assert current_remedy(CODE, with_non_members) == with_non_members

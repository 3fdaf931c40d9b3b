"""Stopping all daemons stops the services cleanly, although the quorum is about to be lost."""

import signal

from tests.system.services.managed import managed, table

TABLES = table("data") + table("app", 'after = ["data"]')


def test_the_last_needed_voter_waits_until_the_services_have_stopped_in_order():
    """Both standbys are stopped at once. Only one of them is dispensable."""
    with managed(TABLES) as lab:
        holder, running = lab.settled(), lab.cluster.cluster.running
        standbys = [name for name in lab.cluster.names if name != holder]

        def exit_codes():
            return [running[name].exit_code for name in standbys]

        lab.file(holder, "app.slow_stop").touch()
        for name in standbys:
            running[name].signal(signal.SIGTERM)
        lab.wait(lambda: lab.events() and 0 in exit_codes())
        running[holder].signal(signal.SIGTERM)
        lab.cluster.pause(2)  # longer than the lease
        assert exit_codes().count(None) == 1
        assert lab.events() == [f"{holder} app stops"]
        lab.file(holder, "app.slow_stop").unlink()
        lab.wait(lambda: all(node.exit_code == 0 for node in running.values()))
        assert lab.events() == [f"{holder} app stops", f"{holder} data stops"]
        assert "event=lease_lost" not in lab.log(holder)
        assert all("event=stop_waits" in lab.log(name) for name in standbys)

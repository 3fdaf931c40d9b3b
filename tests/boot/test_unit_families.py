"""Wrapper units, required units and units that are bound to each other.

PostgreSQL runs from the distribution's units. The others have the structure of Debian's units for
Postfix (`mail`), OpenVPN (`vpn`) and NFS (`share`, `mountd`, `idmapd`).
"""

import json

import pytest

from tests.boot.machines import CONFIGURATION, LINK, configure, connected
from tests.boot.test_administration import RELAXED, main_pid, shown
from tests.boot.test_containment import HEAD, has_vip, state

ONESHOT = "[Service]\nType=oneshot\nRemainAfterExit=yes\n"
WRAPPER = f"{ONESHOT}ExecStart=/bin/true"
DAEMON = "[Service]\nExecStart=/bin/sleep infinity"
UNITS = {
    "mail": f"Wants=mail@-.service\n{WRAPPER}",
    "mail@": "PartOf=mail.service\nBefore=mail.service\n[Service]\nType=forking\nGuessMainPID=no\n"
    "ExecStart=/usr/bin/setsid -f sleep infinity",
    "vpn": f"Wants=vpn@a.service vpn@b\\x2dc.service\n{WRAPPER}",
    "vpn@": f"PartOf=vpn.service\n{DAEMON}\nRestart=on-failure\nExecStartPre=/bin/sleep 0.5\n"
    "ExecStartPre=/bin/test ! -e /run/broken-%I\nExecStop=/bin/sleep 0.5",
    "share": "Requires=mountd.service\nWants=idmapd.service gssd.service\n"
    f"After=mountd.service idmapd.service\n{ONESHOT}ExecStart=/bin/echo",
    "mountd": f"BindsTo=share.service\n{DAEMON}",
    "idmapd": f"BindsTo=share.service\n{DAEMON}",
    "gssd": f"PartOf=share.service\nConditionPathExists=/absent\n{DAEMON}",
    "front": f"Requires=back.service\nAfter=back.service\n{DAEMON}",
    "back": f"BindsTo=front.service\n{DAEMON}",
    "app": f"Requires=cache.service queue.service\nAfter=cache.service queue.service\n"
    f"Wants=exporter.service\n{DAEMON}",
    "exporter": f"PartOf=app.service\n{DAEMON}\nRestart=always",
    "cache": f"Requires=broker.service\n{DAEMON}",
    "broker": f"{DAEMON}\nRestart=always",
    "queue": DAEMON,
    "empty": WRAPPER,
}
NAMES = ("mail", "vpn", "postgresql", "mountd", "share", "front", "back", "app", "queue")
SETUP = """
rm -rf /etc/systemd/system/*.wants /lib/systemd/system/*.wants /etc/postgresql/*
version=$(ls /usr/lib/postgresql | tail -1)
pg_createcluster "$version" family -- --no-sync > /dev/null
systemctl daemon-reload
"""
DATABASE = "postgresql@*-family.service"
MONITORED = ("mail@-", "vpn@a", "vpn@b\\x2dc", DATABASE, "mountd", "idmapd", "front", "back")
EXCLUSIVE = (*MONITORED, "app", "exporter")


def configuration(*names):
    table = '[service.{0}]\nagent = "systemd:{0}.service"\nevery = "1h"\nrestarts = 100\n'
    return CONFIGURATION.replace("[nodes]", RELAXED) + "".join(map(table.format, names))


@pytest.fixture(scope="module")
def servers(tmp_path_factory, stage):
    with connected(tmp_path_factory.mktemp("machines"), stage) as found:
        servers = [found["alpha"], found["beta"]]
        for machine in servers:
            for name, text in UNITS.items():
                (machine.root / f"etc/systemd/system/{name}.service").write_text(f"{HEAD}{text}\n")
            machine.run("sh", "-ec", SETUP)
        for machine in found.values():
            configure(machine, configuration(*NAMES))
        yield servers


@pytest.fixture
def pair(servers):
    """The coordinator and the standby."""
    servers[0].run("quorumdog", "wait", "--ready", "--timeout", "100s")
    first, second = sorted(servers, key=lambda one: not has_vip(one))
    wait_until_running(first)
    return first, second


def services(machine):
    return json.loads(machine.run("quorumdog", "service", "--json", check=False))["list"]


def failures(machine):
    return sum(one["fail_count"] for one in services(machine))


def active(machine):
    return tuple(unit for unit in EXCLUSIVE if state(machine, unit) == "active")


def wait_until_running(machine):
    def is_running():
        return active(machine) == EXCLUSIVE and {x["state"] for x in services(machine)} == {
            "running"
        }

    machine.wait("all services", is_running, 60)


def test_all_units_start_without_a_failure_or_an_alarm(pair):
    first, second = pair
    assert (failures(first), active(second)) == (0, ())
    assert "SERVICE_" not in first.log()
    assert "share.service has no process to kill" in first.log(), "its stop is still required"


@pytest.mark.parametrize("unit", [*MONITORED, "cache", "broker"])
def test_a_crash_is_reported_and_repaired(pair, unit):
    first, _ = pair
    name, logged = first.run("systemctl", "show", "-P", "Id", unit).strip(), len(first.log())
    first.run("systemctl", "kill", "--signal=KILL", unit, check=False)
    first.wait("the failure", lambda: "service_failed" in first.log()[logged:], 20)
    wait_until_running(first)
    assert any(name in row["why"] for x in services(first) for row in x["nodes"].values())
    assert state(first, unit) == "active"


@pytest.mark.parametrize(
    "unit", ["mail", "mail@-", "vpn", "vpn@a", DATABASE, "share", "back", "cache"]
)
def test_a_restart_by_an_administrator_is_not_a_failure(pair, unit):
    first, _ = pair
    before = failures(first)
    first.run("systemctl", "restart", unit)
    wait_until_running(first)
    assert failures(first) == before


def test_the_crash_of_a_sidecar_is_left_to_systemd(pair):
    first, _ = pair
    before = failures(first), main_pid(first, "app")
    first.run("systemctl", "kill", "--signal=KILL", "exporter")
    wait_until_running(first)
    assert (failures(first), main_pid(first, "app")) == before


def test_units_that_were_stopped_during_a_pause_start_without_a_failure(pair):
    first, _ = pair
    before = failures(first)
    first.run("quorumdog", "pause", "--for", "10m")
    first.run("systemctl", "stop", "mail", "vpn", "share", "front")
    first.wait("the wait", lambda: [x["state"] for x in services(first)].count("restarting") == 6)
    first.run("quorumdog", "resume")
    wait_until_running(first)
    assert failures(first) == before


def test_no_part_starts_on_a_standby(pair):
    _, second = pair
    second.run("systemctl", "start", *EXCLUSIVE, "postgresql", "share", check=False)
    assert active(second) == ()


def test_a_part_that_runs_alone_on_a_standby_is_stopped(pair):
    _, second = pair
    manual = "/run/quorumdog.manual.vpn"
    second.run("sh", "-ec", f"touch {manual}; systemctl start vpn@a; rm {manual}")
    second.wait("the stop", lambda: state(second, "vpn@a") == "inactive", 60)
    assert "service_stray" in second.log()
    second.run("quorumdog", "service", "reset")


def test_bound_services_stop_together(pair):
    first, _ = pair
    before = failures(first)
    first.run("quorumdog", "service", "stop", "back")
    first.wait(
        "the stop", lambda: {shown(first, x)["state"] for x in ("front", "back")} == {"stopped"}
    )
    first.run("systemctl", "start", "front", check=False)
    assert main_pid(first, "front") == main_pid(first, "back") == 0
    assert "follows the conventions" in first.run("quorumdog", "service", "test", "back")
    first.run("quorumdog", "service", "start", "back")
    wait_until_running(first)
    assert failures(first) == before


def test_a_reload_removes_and_adds_a_bound_service(pair):
    first, second = pair
    first.run("quorumdog", "service", "reset")
    for names in ([name for name in NAMES if name != "back"], NAMES):
        for machine in (second, first):
            configure(machine, configuration(*names), "reload")
        first.wait("the reload", lambda names=names: len(services(first)) == len(names))
        wait_until_running(first)
        second.run("systemctl", "start", "back", check=False)
        assert (failures(first), active(second)) == (0, ())


def test_a_switchover_stops_the_parts_and_leaves_a_dependency(pair):
    first, second = pair
    before = failures(first)
    first.run("quorumdog", "switchover", "--wait")
    assert (active(first), active(second)) == ((), EXCLUSIVE)
    assert (state(first, "cache"), failures(first)) == ("active", before)
    assert "service_killed" not in first.log()


def test_a_start_fails_if_one_instance_does_not_start(pair):
    first, second = pair
    (first.root / "run/broken-a").touch()
    first.run("quorumdog", "service", "restart", "vpn", check=False)
    wait_until_running(second)
    status = second.run("quorumdog", "status", check=False)
    assert "vpn@a.service failed: /bin/test exited with code 1" in status
    assert all(line.count("service reset") < 2 for line in status.splitlines())
    (first.root / "run/broken-a").unlink()
    first.run("quorumdog", "service", "reset")


def test_check_warns_about_an_empty_wrapper_and_an_impossible_order(pair):
    first, _ = pair
    text = configuration("empty", "mail", "app", "queue") + 'after = ["app"]\n'
    (first.root / "etc/quorumdog/other.conf").write_text(text)
    output = first.run("sh", "-c", "quorumdog check --config /etc/quorumdog/other.conf 2>&1 || :")
    assert "empty.service runs no program" in output
    assert "[service.app] cannot start: app.service requires queue.service" in output
    assert "mail.service" not in output


def test_the_guardian_kills_the_parts_when_the_lease_ends(pair):
    """The service runner is frozen, so it stops nothing."""
    first, second = pair
    first.run("kill", "-STOP", str(main_pid(first, "quorumdog-runner-*")))
    first.run("ip", "link", "set", LINK, "down")
    second.wait("the takeover", lambda: has_vip(second))
    assert active(first) == ()
    first.run("systemctl", "start", *EXCLUSIVE, check=False)
    assert active(first) == ()
    wait_until_running(second)

"""The phases of an outage are read from the logs of all nodes."""

from bench.ha.phases import split
from watchdog.log.line import LogStyle, line
from watchdog.resources.postgresql.rules import actions
from watchdog.timing.clock import timestamp


def logged(ms, node, event, **fields):
    style = LogStyle(node, "node", as_json=False)
    return line(style, "info", event, fields, timestamp(ms)).decode().strip()


def done(ms, node, action):
    return logged(ms, node, "order_done", order=actions.describe_action(action))


def test_the_phases_of_a_switchover_add_up_to_its_outage():
    lines = [
        logged(500, "a", "elected"),
        done(1200, "a", actions.ShutDown(1, 0)),
        logged(1210, "a", "resigns"),
        "a line of another program",
        logged(1230, "b", "stands"),
        logged(1235, "b", "elected"),
        done(1240, "b", actions.RegisterPromotion(2)),
        done(1250, "b", actions.AwaitLease(2)),
        done(1350, "b", actions.Promote(2)),
        logged(1370, "b", "escalated"),
    ]
    assert [*split(lines, "b", 1, 1.4).values()] == [200, 10, 20, 5, 5, 10, 100, 20, 30]


def test_a_second_election_is_part_of_the_choice():
    lines = [
        logged(2000, "c", "stands"),
        done(2020, "c", actions.Detach(2)),
        logged(2100, "c", "resigns"),
        done(2050, "b", actions.Detach(2)),
        logged(2150, "b", "stands"),
        done(2200, "b", actions.RegisterPromotion(3)),
    ]
    phases = {"end of the lease": 1000, "detach": 50, "choice": 150, "first commit": 800}
    assert split(lines, "b", 1, 3) == phases

"""Feeds each input of `PrimaryValidator` to the phase machine too, and compares their outputs.

python -m tests.simulation.postgresql.side_by_side scenarios|stories|seeds FIRST COUNT
"""

import sys
from collections import Counter

from tests.simulation.__main__ import main
from tests.simulation.postgresql.scenarios import SCENARIOS, run_scenario
from tests.unit.watchdog.resources.postgresql.rules.random_faults import run_story
from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.machine import commands, events, report, schedule, storage
from watchdog.resources.postgresql.rules.machine.state import initial_state
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.machine.view import KeeperConfig
from watchdog.resources.postgresql.rules.synchronous import SynchronousStandbys
from watchdog.resources.postgresql.rules.validator import PrimaryValidator

COUNTS = Counter()


def _config(old):
    config = KeeperConfig(old._node, has_server=old._has_server, is_automatic=False)
    if (takeover := old._takeover) is None:
        return config
    return config._replace(
        members=tuple(takeover.members),
        is_automatic=True,
        drain_ms=takeover.handover._drain_ms,
        lag_max=takeover.selection.lag_max,
        may_fall_back=takeover.pair._may_fall_back,
    )


def _fields(found):
    decoded = payload.read(found.payload, "x")
    return found._asdict() | ({"payload": None, **decoded._asdict()} if decoded else {})


def _feed(old, event):
    new = old.new = step(old.new, event)
    old.decide()
    action = None if new.running else old.next_action()
    saving = old._saving
    wanted = TO_SAVE(old) or old._stored
    old._saving = saving
    pairs = {
        "action": (repr(action), repr(schedule.next_action(new))),
        "save": (wanted, storage.wanted_record(new)),
        "urgent": (old.is_urgent, schedule.is_poll_urgent(new)),
        "primary": (old.primary, report.primary_node(new)),
        "restart": (old.may_restart, report.restart_epoch(new.view) is not None),
        "pair_state": (old.pair_state, report.pair_state(new)),
        "problem": (old.hold.problem, new.hold.problem(new.view)),
        "takeover": (TAKE_OVER(old, is_accepted=False)[1], commands.take_over(new).text),
    }
    if (before := old.decide()) != (after := report.report_of(new)):
        pairs |= {key: (value, _fields(after).get(key)) for key, value in _fields(before).items()}
    COUNTS[type(new.phase).__name__] += 1
    for name, (before, after) in pairs.items():
        if before != after:
            key = f"DIFFERENT {name} in {type(new.phase).__name__}"
            COUNTS[key] += 1
            if COUNTS[key] == 1:
                print(
                    key, repr(event)[:150], new.view.poll[:5], before, after, sep="\n  ", flush=True
                )


def _mirror(name, event_of, *, updates=False):
    original = getattr(PrimaryValidator, name)

    def method(old, *args):
        original(old, *args)
        if updates:
            old._update()
        _feed(old, event_of(*args))

    setattr(PrimaryValidator, name, method)


def _command(old, original, query, is_accepted):
    reply, result = query(old.new), original()
    assert result == (isinstance(reply, commands.Offer), reply.text)
    if result[0] and is_accepted:
        old._update()
        _feed(old, reply.consent)
    return result


def _init(old, *args, **options):
    INIT(old, *args, **options)
    old.new, old.is_timeout, discard = (
        initial_state(_config(old), old._stored),
        False,
        old.hold.discard,
    )
    old.hold.discard = lambda **how: _command(old, lambda: discard(**how), commands.rejoin, **how)


def _to_save(old):
    if (wanted := TO_SAVE(old)) is not None:
        old._update()
        _feed(old, events.SaveBegun(wanted))
    return wanted


def _failed(old, action, why):
    is_timeout, old.is_timeout = old.is_timeout, False
    if is_timeout:
        old._takeover.disks.timed_out(action)
    FAILED(old, action, why)
    _feed(old, events.ActionFailed(action, why, is_timeout))


INIT, TO_SAVE = PrimaryValidator.__init__, PrimaryValidator.to_save
FAILED, TAKE_OVER = PrimaryValidator.failed, PrimaryValidator.take_over

if __name__ == "__main__":
    PrimaryValidator.__init__, PrimaryValidator.to_save = _init, _to_save
    PrimaryValidator.failed = _failed
    PrimaryValidator.timed_out = lambda old, _: setattr(old, "is_timeout", True)
    PrimaryValidator.take_over = lambda old, **how: _command(
        old, lambda: TAKE_OVER(old, **how), commands.take_over, **how
    )
    _mirror("on_poll", events.Polled)
    _mirror("on_cluster_view", events.ClusterChanged)
    _mirror("on_saved", events.Saved)
    _mirror("done", events.ActionDone)
    _mirror("begun", events.ActionBegun, updates=True)
    _mirror("use_times", events.TimesChanged, updates=True)
    _mirror("wait_no_longer", events.AnswersOverdue, updates=True)
    kind, first, count = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
    try:
        for seed in range(first, first + count):
            if kind == "stories":
                run_story(seed, SynchronousStandbys(seed % 2, ("a", "b", "c")))
            for scenario in SCENARIOS if kind == "scenarios" else ():
                run_scenario(scenario, seed)
        if kind == "seeds":
            main(["--postgresql", "--seeds", f"{first}..{first + count - 1}", "--jobs", "1"])
    finally:
        print(sorted(COUNTS.items()))

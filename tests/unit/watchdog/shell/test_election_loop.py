"""Late ticks of the node process are reported to the core, the log and `status`.

Each effect is dispatched to exactly one component.
"""

import os
from collections.abc import Iterator

import pytest

from watchdog.child import packets
from watchdog.core import effects
from watchdog.core.events import Stalled, Ticked
from watchdog.core.messages import MaintenanceEntry, Message, StateRequest
from watchdog.log.writer import LogWriter
from watchdog.shell.election_loop import EffectExecutor, LoopLagMonitor
from watchdog.system.procfs import TICK_MS, StealMeter
from watchdog.timing.instant import MS, Instant

WILL = packets.ArmExitRelease(b"sealed", (("10.0.0.12", 9000),))
RECORD = effects.HardState(1, 2, None, 0, b"d" * 32, (("alpha", 1),))
S = Instant(1, 2)


class World:
    """Stands in for peers, storage, guardian and control, and stores their calls."""

    def __init__(self) -> None:
        self.done: list[tuple[object, ...]] = []

    def close(self, peer: str, why: str) -> None:
        self.done.append(("close", peer, why))

    def save(self, ticket: int, record: effects.HardState) -> None:
        self.done.append(("save", ticket, record))

    def answer(self, rid: int, ok: bool, text: str) -> None:
        self.done.append(("answer", rid, ok, text))


class WorkFile:
    """A fake MaintenanceFile."""

    def __init__(self, world: World) -> None:
        self._world = world

    def save(self, work: tuple[MaintenanceEntry, ...]) -> None:
        self._world.done.append(("work", work))


class Peers:
    """A fake MessageRouter."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.close = world.close

    def send(self, peer: str, message: Message) -> None:
        self._world.done.append(("send", peer, message))


class Guard:
    """Stands in for the connection to the guardian."""

    def __init__(self, world: World) -> None:
        self._world = world

    def send(self, packet: packets.ToGuardian) -> None:
        self._world.done.append(("guard", type(packet).__name__, packet))


class ExecutorRig:
    """An EffectExecutor with fake components."""

    def __init__(self) -> None:
        reader, writer = os.pipe()
        self._reader, self._writer = reader, writer
        self.world = World()
        self.log = LogWriter("alpha", "node", fd=writer)
        self.performer = EffectExecutor(
            peers=Peers(self.world),
            storage=self.world,
            work=WorkFile(self.world),
            guard=Guard(self.world),
            control=self.world,
            log=self.log,
            exit_release=WILL,
            epoch=lambda: 77,
            use_members=lambda membership: self.world.done.append(("members", membership)),
        )

    def lines(self) -> list[str]:
        """Close the log, and return its lines."""
        self.log.close()
        os.close(self._writer)
        with os.fdopen(self._reader) as lines:
            return lines.read().splitlines()


@pytest.fixture
def rig() -> Iterator[ExecutorRig]:
    made = ExecutorRig()
    yield made
    made.log.close()


@pytest.mark.parametrize(
    ("effect", "done"),
    [
        (packets.Deescalate(1, "x"), ("guard", "Deescalate", packets.Deescalate(1, "x"))),
        (packets.OpenRound(1, 2), ("guard", "OpenRound", packets.OpenRound(1, 2))),
        (packets.Extend(1, 2, 3, 4, S), ("guard", "Extend", packets.Extend(1, 2, 3, 4, S))),
        (
            packets.Escalate(1, 2, 3, 4, S),
            ("guard", "Escalate", packets.Escalate(1, 2, 3, 4, S)),
        ),
        (packets.ProbeVip(1, 30), ("guard", "ProbeVip", packets.ProbeVip(1, 30))),
        (packets.CheckReady(1), ("guard", "CheckReady", packets.CheckReady(1))),
        (effects.SealExitRelease(), ("guard", "ArmExitRelease", WILL)),
        (effects.Save(5, RECORD), ("save", 5, RECORD)),
        (effects.SaveMaintenance(()), ("work", ())),
        (effects.Send("beta", StateRequest(1, 2)), ("send", "beta", StateRequest(1, 2))),
        (effects.CloseLink("beta", "old"), ("close", "beta", "old")),
        (effects.CommandReply(3, ok=True, text="done"), ("answer", 3, True, "done")),
    ],
)
def test_each_effect_reaches_its_component(
    rig: ExecutorRig, effect: effects.Effect, done: tuple[object, ...]
) -> None:
    """One effect, one call, in the same step."""
    rig.performer.perform(effect)
    assert rig.world.done == [done]


def test_state_change_is_one_line_and_one_packet(rig: ExecutorRig) -> None:
    """The state_change hook gets the coordinator before and after."""
    for coordinator in ("beta", "alpha"):
        rig.performer.perform(
            effects.StateChanged("STANDBY", "COORDINATOR", "election_won", "votes", 7, coordinator)
        )
    sent = [packet for _, _, packet in rig.world.done]
    assert sent == [
        packets.Notify("STANDBY", "COORDINATOR", "", "beta", 77, "votes"),
        packets.Notify("STANDBY", "COORDINATOR", "beta", "alpha", 77, "votes"),
    ]
    line = rig.lines()[0]
    assert line.startswith("event=election_won level=info node=alpha ")
    assert " state=COORDINATOR was=STANDBY term=7 coordinator=beta reason=votes " in line


def test_log_events_and_alarms_are_logged(rig: ExecutorRig) -> None:
    """An alarm is logged as an error, and a log event as information."""
    rig.performer.perform(effects.LogEvent("vote_granted", (("to", "beta"), ("term", "7"))))
    rig.performer.perform(effects.Alarm("SPLIT_BRAIN", "two leaders met"))
    note, alarm = rig.lines()
    assert note.startswith("event=vote_granted level=info ")
    assert " to=beta term=7 " in note
    assert alarm.startswith("event=alarm level=error ")
    assert ' name=SPLIT_BRAIN text="two leaders met" ' in alarm


def test_exit_is_remembered_with_its_code(rig: ExecutorRig) -> None:
    """The daemon's loop checks it after all effects of the step."""
    assert rig.performer.exit_code is None
    rig.performer.perform(effects.Exit(0, "stopped"))
    assert rig.performer.exit_code == 0


def test_a_late_tick_is_reported_logged_and_counted() -> None:
    """A tick in time causes none of these."""
    reader, writer = os.pipe()
    log = LogWriter("alpha", "node", fd=writer)
    instants = iter([10 * MS, 100 * MS, 700 * MS])
    stolen = (b"cpu0 0 0 0 0 0 0 0 %d" % (ms // TICK_MS) for ms in (0, 40, 340))
    ticks = LoopLagMonitor(
        StealMeter(50 * MS, 0, lambda: next(stolen)), log, lambda: next(instants)
    )
    assert ticks.tick(5 * MS) == Ticked()
    assert ticks.tick(20 * MS) == Stalled(80, 40)
    assert ticks.tick(200 * MS) == Stalled(500, 300)
    assert ticks.stats() == {"count": 2, "worst_ms": 500, "stolen_ms": 340}
    log.close()
    said = os.read(reader, 4096).decode().splitlines()
    os.close(reader)
    os.close(writer)
    assert [line.split()[0] for line in said] == ["event=node_stalled"] * 2
    assert "late_ms=500 stolen_ms=300" in said[1]

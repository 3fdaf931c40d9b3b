"""What the fence-peer handler and `DrbdWatch` must achieve, on the real DRBD and on its fake.

Each case begins with a connected primary. The planners are real, but their network is not.
"""

import asyncio
import subprocess
import time
from pathlib import Path

from tests.unit.watchdog.resources.services.rules.cluster import Cluster, service
from watchdog.resources.services.drbd_watch import HANDLER_EXIT_MS, DrbdWatch

RESOURCE = "a"
POLLS_MAX = 600


class Rig:
    """`commands` has a shell command for each of: cut, heal, write, promote, demote, time_out."""

    def __init__(self, commands: dict[str, str], handler: Path, file: str) -> None:
        self._commands, self._handler = commands, handler
        params = {"drbd_resource": RESOURCE, "drbdconf": file}
        self._plan = service("db", kind="ocf", target="/drbd", where="promoted", params=params)
        self.logged: list[str] = []
        self.cluster = Cluster(self._plan)
        self.cluster.scores = dict.fromkeys("abc", 10_000)
        self.restart()
        self.until(lambda: self.replicas == ("b", "c") and not self.cluster.nodes["b"].ineligible)

    def restart(self) -> None:
        self.cluster.restart("a")
        self.watch = DrbdWatch(self._plan, self.cluster.nodes["a"], self, self._handler)

    def warning(self, event, **_) -> None:
        self.logged.append(event)

    @property
    def replicas(self):
        return self.cluster.nodes["c"].promotion.recorders["db"].stored.replicas

    def begin(self, command: str):
        return subprocess.Popen(["sh", "-c", self._commands[command]])

    def do(self, command: str) -> None:
        assert self.begin(command).wait(60) == 0, command

    def step(self, after_ms: int = 0) -> None:
        self.watch.collect()
        self.cluster.settle(after_ms)
        self.watch.answer()
        asyncio.run(self.watch.poll())
        time.sleep(0.05)

    def until(self, condition) -> None:
        for _ in range(POLLS_MAX):
            self.step()
            if condition():
                return
        raise AssertionError(f"line {condition.__code__.co_firstlineno} timed out")

    def blocked(self, command: str):
        """Cut the link while no quorum can store anything. Return the waiting `command`."""
        self.cluster.hanging |= {"b save", "c save"}
        self.do("cut")
        process = self.begin(command)
        self.until(lambda: any(self._handler.parent.glob(f"{RESOURCE}/*.waiting")))
        for _ in range(3):
            self.step(HANDLER_EXIT_MS)
        assert process.poll() is None, f"{command} has not waited"
        return process

    def release(self, process) -> None:
        self.cluster.hanging -= {"b save", "c save"}
        self.until(lambda: process.poll() is not None)
        assert (process.returncode, self.replicas) == (0, ())


def writes_wait_for_a_quorum_at_each_loss_of_the_link(rig: Rig) -> None:
    assert not rig.cluster.nodes["a"].services["db"].unsafe_settings
    rig.release(rig.blocked("write"))
    rig.do("heal")
    rig.until(lambda: rig.replicas)
    write = rig.blocked("write")
    rig.restart()
    rig.release(write)


def a_promotion_without_the_peer_waits_for_a_quorum(rig: Rig) -> None:
    rig.do("demote")
    rig.cluster.election = rig.cluster.election._replace(is_leaving=True)
    rig.step()
    rig.cluster.hanging = {"a promote db"}
    rig.cluster.elect("a")
    rig.step()
    assert rig.replicas
    rig.release(rig.blocked("promote"))
    rig.do("write")


def writes_resume_although_drbdadm_has_given_up(rig: Rig) -> None:
    write = rig.blocked("write")
    rig.do("time_out")
    rig.cluster.hanging.clear()
    rig.step()
    rig.step(HANDLER_EXIT_MS)
    rig.release(write)


def without_the_lease_a_write_ends_only_when_the_peer_has_it(rig: Rig) -> None:
    write = rig.blocked("write")
    rig.cluster.hanging = {"a stop db"}
    rig.cluster.election = rig.cluster.election._replace(coordinator=None)
    for _ in range(4):
        rig.step(600_000)
    assert (write.poll(), rig.logged) == (None, [])
    rig.do("heal")
    assert write.wait(60) == 0
    rig.do("demote")


CASES = (
    writes_wait_for_a_quorum_at_each_loss_of_the_link,
    a_promotion_without_the_peer_waits_for_a_quorum,
    writes_resume_although_drbdadm_has_given_up,
    without_the_lease_a_write_ends_only_when_the_peer_has_it,
)

"""Holds back a failure of the health checks while a service is restarted outside quorumdog.

A check that watches a service notices its restart before the service runner does, and would move
the VIPs. So when the checks get worse, the runner is asked first. Their previous result stays in
effect for as long as it reports a restart. A runner that does not answer delays it by a second.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from ipc.messages import Answer, NodeHealth
from watchdog.plan.model import NodePlan

POLL_S: Final = 0.25
ANSWER_S: Final = 1.0
MACHINE_PROBES: Final = frozenset({"ping", "disk", "load", "memory"})
"""The kinds of probe that test the machine, so that a service's restart cannot fail them."""


def recovery_ms(node: NodePlan) -> int:
    """Return how long the checks may need to notice that a service is back; 0 if none watch one."""
    probes = [x for check in node.lifecheck.checks for x in check.probes] if node.services else []
    times = (x.rises * (x.every_ms + x.timeout_ms) for x in probes if x.kind not in MACHINE_PROBES)
    return max(times, default=0)


class CheckGrace:
    """Filters the results of the health checks.

    `ask` asks the service runner whether a service is being restarted; None if there is no runner.
    """

    def __init__(self, ask: Callable[[], asyncio.Future[Answer] | None]) -> None:
        self._ask = ask
        self._answer: asyncio.Future[Answer] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._repeat: Callable[[], object] | None = None
        self._is_releasing = False

    def filter(
        self, before: NodeHealth | None, now: NodeHealth, repeat: Callable[[], object]
    ) -> NodeHealth:
        """Return the health to report: `now`, or `before` while a new failure is held back.

        If `now` is held back, `repeat` is later called to submit it again.
        """
        if before is None or self._is_releasing or not _is_worse(now, before):
            self._stop_asking()
            return now
        self._repeat = repeat
        if self._timer is None:
            self._poll()
        return before

    def _poll(self) -> None:
        self._answer = self._ask()
        self._call_later(0 if self._answer is None else ANSWER_S, self._release)
        if self._answer is not None:
            self._answer.add_done_callback(self._on_answer)

    def _on_answer(self, answer: asyncio.Future[Answer]) -> None:
        if answer is not self._answer:
            return
        if answer.result().ok:
            self._call_later(POLL_S, self._poll)
        else:
            self._release()

    def _call_later(self, delay_s: float, callback: Callable[[], None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(delay_s, callback)

    def _stop_asking(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._answer = self._repeat = None

    def _release(self) -> None:
        repeat = self._repeat
        assert repeat is not None, "no result is held back"
        self._stop_asking()
        self._is_releasing = True
        try:
            repeat()
        finally:
            self._is_releasing = False


def _is_worse(now: NodeHealth, before: NodeHealth) -> bool:
    return (
        (now.verdict == "dead" and before.verdict != "dead")
        or bool(now.veto and not before.veto)
        or bool(now.elsewhere and before.elsewhere == "")
        or now.handicap > before.handicap
    )

"""The backstops: sentinel, hardware watchdog and self-fence act if the guardian is stopped.

They are informed of a claim before the first action for it, and whenever its `s` moves. They are
released only when everything is confirmed off (docs/election.md, I5, G6 and G10). Pure; part of
`holding`.
"""

from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.policy import Claim, Policy
from watchdog.timing.instant import Instant, elapsed_hi


class Backstops:
    """Every method returns actions; without any backstop there are none."""

    def __init__(self, policy: Policy) -> None:
        self._policy = policy
        self._lost = ""

    def lose(self, what: str) -> None:
        """A backstop has failed, so no claim may begin any more. `what`: for the log."""
        self._lost = what

    def fault(self, claim: Claim, now: Instant) -> str:
        """Why `claim` cannot be protected now; empty if it can."""
        if self._lost:
            return self._lost
        if self._policy.watchdog_ns and self._is_past_petting(claim, now):
            return "too late for the hardware watchdog"
        return ""

    def stand_behind(self, claim: Claim, now: Instant) -> list[act.Action]:
        """Protect a claim that begins, or whose `s` has moved."""
        actions: list[act.Action] = []
        if self._policy.has_sentinel:
            actions.append(act.WatchClaim(claim.s, claim.hard_ns))
        if self._policy.watchdog_ns and not self._is_past_petting(claim, now):
            actions.append(act.PetWatchdog())
        return actions

    def _is_past_petting(self, claim: Claim, now: Instant) -> bool:
        # A reset after `hard` is too late: another node may have the VIPs by then.
        return elapsed_hi(now, claim.s) + self._policy.watchdog_ns > claim.hard_ns

    def stand_down(self, *, is_hook_failed: bool = False) -> list[act.Action]:
        """Release the backstops: everything is off, as far as this machine can see."""
        actions: list[act.Action] = []
        if self._policy.has_sentinel:
            actions.append(act.UnwatchClaim())
        # After a failed hook, services may still run. With self_fence the reset ends them.
        if self._policy.watchdog_ns and not (is_hook_failed and self._policy.self_fence != "off"):
            actions.append(act.CloseWatchdog())
        return actions

    def fence(self) -> list[act.Action]:
        """Reset the machine, if the operator has configured it: it could not go off."""
        how = self._policy.self_fence
        return [] if how == "off" else [act.Fence(how)]

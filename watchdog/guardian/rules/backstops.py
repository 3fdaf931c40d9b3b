"""Controls the safeguards for a stalled guardian: backup process, hardware watchdog, self-fence.

They are armed before any VIP or resource is activated, and again at each lease renewal. They are
disarmed only when everything is confirmed released (docs/internals/election.md, I5, G6 and G10).
"""

from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.policy import Claim, Policy
from watchdog.timing.instant import Instant, elapsed_hi


class Backstops:
    def __init__(self, policy: Policy) -> None:
        self._policy = policy
        self._lost = ""

    def lose(self, what: str) -> None:
        """Record why the backup process or watchdog failed; this guardian then refuses the VIPs."""
        self._lost = what

    def problem(self, claim: Claim, now: Instant) -> str:
        """Return why the backup process or watchdog cannot enforce the lease `claim`, or ""."""
        if self._lost:
            return self._lost
        if self._policy.watchdog_ns and self._is_past_petting(claim, now):
            return "too late for the hardware watchdog"
        return ""

    def arm(self, claim: Claim, now: Instant) -> list[act.Action]:
        actions: list[act.Action] = []
        if self._policy.has_sentinel:
            actions.append(act.WatchClaim(claim.s, claim.hard_ns))
        if self._policy.watchdog_ns and not self._is_past_petting(claim, now):
            actions.append(act.PetWatchdog())
        return actions

    def _is_past_petting(self, claim: Claim, now: Instant) -> bool:
        # A reset after the `hard` deadline is too late: another node may hold the VIPs by then.
        return elapsed_hi(now, claim.s) + self._policy.watchdog_ns > claim.hard_ns

    def disarm(self, *, is_hook_failed: bool = False) -> list[act.Action]:
        """Disarm the backup process and watchdog once local VIPs and resources are released."""
        actions: list[act.Action] = []
        if self._policy.has_sentinel:
            actions.append(act.UnwatchClaim())
        # After a failed de-escalation hook, services may still run; self_fence stops them by a
        # reset.
        if self._policy.watchdog_ns and not (is_hook_failed and self._policy.self_fence != "off"):
            actions.append(act.CloseWatchdog())
        return actions

    def fence(self) -> list[act.Action]:
        how = self._policy.self_fence
        return [] if how == "off" else [act.Fence(how)]

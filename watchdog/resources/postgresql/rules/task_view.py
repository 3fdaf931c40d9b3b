"""What the keeper tells its tasks and its controller. `task_update` derives it."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from watchdog.conditions.model import Report
from watchdog.plan.model import MemberPlan
from watchdog.resources.postgresql.rules.synchronous import KnownLists


class PairReadiness(NamedTuple):
    """What failover readiness needs to know about a cluster with two servers."""

    falls_back: bool = False
    """Synchronous commits stop waiting for a standby that is gone."""
    is_alone: bool = False
    """The local primary has run without its standby, which has not caught up yet."""
    is_unbounded: bool = False
    """A failover could lose more than `lag_max_mib`: some commits cannot be made to wait for the
    standby, and would continue while the primary is being fenced."""


class TaskView(NamedTuple):
    primary: str | None = None
    """The node whose running primary a quorum has confirmed; None during a failover."""
    primary_list: str | None = None
    """The `CommitPolicy.names` of the last primary; None if its keeper publishes none. Unlike the
    server's `synchronous_standby_names`, this is never a temporary override."""
    peers: Mapping[str, Mapping[str, object]] = {}
    """The values that each reachable peer has published. They are not validated."""
    is_paused: bool = False
    restart_epoch: int = 0
    """The current coordinator term (epoch) while a cluster pause lets an operator restart the
    local primary as a primary; otherwise 0."""
    may_unlock: bool = False
    """A quorum knows that the start lock is about to be lifted for such a restart."""
    is_held: bool = False
    """Tasks must leave the data alone, because an operator has restored it. Also true before
    the first poll, when that is still unknown."""
    is_unprepared: bool = False
    """Tasks must leave the database alone, because it was not set up for this cluster. Also
    true before the first poll, when that is still unknown."""
    restore_problem: Report | None = None
    pair: PairReadiness = PairReadiness()
    known_lists: KnownLists = KnownLists()
    removed_standbys: Mapping[str, str] = {}
    """The former members that a failover would wait for; see `CommitPolicy.aliases`."""
    is_list_in_doubt: bool = False
    """The local server shows a `synchronous_standby_names` that commits may still ignore."""
    is_recovery_unsafe: bool = False
    """The local server needs `restart_after_crash = off`; see `machine.start_window`."""
    is_asynchronous_primary: bool = False
    """The last poll has shown a local primary that is configured to wait for no standby."""
    reached: int = 0
    """The highest known WAL position of the last primary; 0 if it is unknown."""
    sync_s: float = 0.0
    """The seconds that an fsync takes on the cluster's slowest disk; 0 if no disk is slow. Time
    limits grow with this value."""
    is_steady: bool = False
    """Costly probes may be rare; see `steadiness`."""

    # --- for the running action
    is_list_unproven: bool = False
    """Commits might ignore the standby list, so a promotion must first wait for its effect."""
    begins_in_fallback: bool = False
    """A promotion need not wait for that effect."""
    defers_checkpoint: bool = False
    """A fallback follows the promotion, and must not wait for its checkpoint."""
    must_step_down: bool = False
    """A shutdown goes ahead even if no standby would receive its WAL."""
    checks_role_defaults: bool = False
    """See `role_defaults.need_check`."""
    checkpointer_us: int | None = None
    """See `start_window.known_checkpointer_us`."""

    # --- from the configuration
    vips: Sequence[str] = ()
    database_vips: Sequence[str] = ()
    """The VIPs, unless the option `probe` suggests that clients use another port."""
    configured: Sequence[MemberPlan] = ()
    """The members as listed in the configuration file. Unlike the election's member list, this
    includes the addresses of their second links."""
    lease_ms: int = 0
    """How long this node may act as the coordinator without a renewal."""

"""The parameters derived from a seed: topology, timing, and the frequency of each fault.

Everything is drawn from the seed, in a fixed order. A value that the command line sets is drawn
too, so that `--profile fast` changes nothing but the profile. A random *subset* of the faults finds
more bugs than all of them each time (swarm testing, Groce).
"""

from dataclasses import dataclass, replace
from random import Random
from typing import Any, Final, TypeVar

from watchdog.config.timing import timing_for
from watchdog.core.settings import Timing
from watchdog.timing.instant import MS, SECOND

MEMBERS: Final = "members changed"
STOP_ALL: Final = "stop of all nodes"
KINDS: Final = (
    "node crash",
    "guardian crash",
    "node and guardian crash",
    "power loss",
    "node freeze",
    "guardian freeze",
    "freeze of user space",
    "freeze of everything",
    "sentinel crash",
    "rules flushed",
    "rules reloaded",
    "VIP removed by hand",
    "guardian freeze at the act",
    "guardian freeze, node freeze, cut",
    "freeze while resigning",
    "state lost",
    "old copy of state",
    "state corrupt",
    "majority wiped",
    "loss",
    "loss for a minute",
    "TCP stalled",
    "UDP blocked",
    "duplication",
    "reordering",
    "delay of seconds",
    "late grants, then cut",
    "one-way cut",
    "symmetric partition",
    "bridge partition",
    "ring partition",
    "random cuts",
    "wall clock stepped",
    "membership edit",
    "timing rolled, growing",
    "timing rolled, shrinking",
    "fsync delay",
    "fsync error",
    "clock drift",
    "suspend",
    "health flap",
    "verdicts",
    "veto",
    "priority lowered",
    "lifecheck gone",
    "service of the holder dies",
    "uplink down",
    "holder hangs on one voter",
    "switchover",
    "resign",
    "stop of a node",
    "escalation fails",
    "VIP interface down",
    "stranger with the VIP",
    "service moves",
    "drain",
    "pause",
    "planned switchover",
    "keeper gone",
    "switchover in trouble",
    MEMBERS,
    STOP_ALL,
)

HEAVY: Final = (
    "old copy of state",
    "majority wiped",
    "fsync error",
    "escalation fails",
    "service of the holder dies",
    "state lost",
)
"""A seed chooses these less often, because they leave little room for other faults."""


Row = TypeVar("Row", bound=tuple[Any, ...])

PROFILES: Final = (
    ("default", False, 5),
    ("default", True, 4),
    ("fast", False, 4),
    ("fast", True, 2),
    ("extreme", False, 2),
    ("extreme", True, 1),
    ("relaxed", False, 2),
    ("relaxed", True, 1),
    ("wan", False, 2),
    ("wan", True, 1),
    ("watchdog", True, 2),
)
"""(profile, with a de-escalation hook, weight in the draw)."""
TOPOLOGIES: Final = (("3", 6), ("2w", 4), ("2t", 3), ("5", 2), ("4t", 2))
"""(number of nodes, w: with a witness, t: with a tie-breaker; weight in the draw)."""
WALL_SPREADS_MS: Final = (0, 0, 0, 1_000, 5_000, 30_000)


@dataclass(frozen=True, slots=True)
class Mix:
    """The parameters of one seed."""

    seed: int
    profile: str
    has_hook: bool
    topology: str
    kinds: tuple[str, ...]
    gap_ns: int
    """Mean time between two faults."""
    phase_ns: int
    """How long the faults of one round last before all is healed."""
    rounds: int
    wall_spread_ms: int
    failback: bool
    escalation_hook: bool
    on_loss_release: bool
    """A node whose lifecheck is gone may not lead."""
    is_gated: bool
    """Whether the VIP has a gate in the kernel."""
    has_server: bool = False
    """Whether a primary database server ends with the tenure."""
    has_services: bool = False
    """With `has_server`: the nodes run services instead, which start before the VIPs."""
    has_both: bool = False
    """With `has_services`: the nodes run the database server as well."""
    has_keeper: bool = False
    """Whether work must stop cleanly before a planned resignation."""
    stays_slow: bool = False
    """Whether some disks need up to 3 s for each sync after the last round has been healed."""
    two_node: str = ""
    takeover: bool = False
    """`on_conflict = "takeover"`: the probe before an escalation cannot hide a second holder."""

    @property
    def timing(self) -> Timing:
        """The numbers of the election, with the long waits made short."""
        return timing_of(self.profile, has_hook=self.has_hook)

    @property
    def size(self) -> int:
        """The number of configured voters."""
        return int(self.topology.rstrip("wt")) + self.topology.endswith("w")

    @property
    def spare(self) -> int:
        """Machines that only a change of the members starts."""
        return 2 if "membership edit" in self.kinds else 0

    @property
    def room(self) -> int:
        """How many machines commands may add while the cluster runs."""
        return 3 if MEMBERS in self.kinds else 0


def timing_of(profile: str, *, has_hook: bool) -> Timing:
    """The timing of a profile, with shorter limits for failback and the escalation hook."""
    plain = timing_for(profile, hook=has_hook)
    promise_ms = plain.promise_ms
    shorter = {"failback_delay": 4 * promise_ms, "escalation_timeout": 2 * promise_ms}
    return timing_for(profile, hook=has_hook, overrides_ms=shorter)


def name_of(profile: str, *, has_hook: bool) -> str:
    """The name of the timing profile. `-H`: with a de-escalation hook."""
    return f"{profile}-H" if has_hook and profile != "watchdog" else profile


def draw(seed: int, *, profile: str | None = None, topology: str | None = None) -> Mix:
    """Draw the mix of `seed`. Given values replace the drawn ones."""
    rng = Random(f"mix/{seed}")
    drawn, hook, _ = _weighted(rng, PROFILES)
    place, _ = _weighted(rng, TOPOLOGIES)
    if profile is not None:
        drawn, hook = profile.removesuffix("-H"), profile.endswith("-H") or profile == "watchdog"
    ordinary = (k for k in KINDS if k not in (MEMBERS, STOP_ALL))
    kinds = tuple(k for k in ordinary if rng.random() < (0.3 if k in HEAVY else 0.5))
    mix = Mix(
        seed=seed,
        profile=drawn,
        has_hook=hook,
        topology=topology or place,
        kinds=kinds or ("power loss",),
        gap_ns=0,
        phase_ns=0,
        rounds=2,
        wall_spread_ms=rng.choice(WALL_SPREADS_MS),
        failback=rng.random() < 0.3,
        escalation_hook=rng.random() < 0.5,
        on_loss_release=rng.random() < 0.3,
        is_gated=rng.random() < 0.7,
        has_server=Random(f"server/{seed}").random() < 0.4,
        has_services=Random(f"services/{seed}").random() < 0.4,
        has_both=Random(f"both/{seed}").random() < 0.5,
        has_keeper=Random(f"keeper/{seed}").random() < 0.5,
        stays_slow=Random(f"slow/{seed}").random() < 0.3,
    )
    if "membership edit" in kinds and mix.topology != "3":
        mix = replace(mix, kinds=tuple(k for k in kinds if k != "membership edit") or kinds)
    if not mix.spare and Random(f"members/{seed}").random() < 0.3:
        # Six times as often as other faults: most orders are refused while the cluster is broken.
        mix = replace(mix, kinds=(*mix.kinds, *[MEMBERS] * 6))
    if Random(f"stop/{seed}").random() < 0.3:
        mix = replace(mix, kinds=(*mix.kinds, STOP_ALL))
    pace = mix.timing.promise_ns
    density = rng.choice((1.5, 2.5, 4.0))
    return replace(
        mix,
        gap_ns=int(min(max(pace, 400 * MS), 3 * SECOND) * density),
        phase_ns=max(20 * SECOND, min(48 * pace, 120 * SECOND)),
    )


def _weighted(rng: Random, rows: tuple[Row, ...]) -> Row:
    """A random row. The last field of each is its weight."""
    weights = [float(row[-1]) for row in rows]
    return rng.choices(rows, weights)[0]

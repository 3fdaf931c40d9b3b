"""What a PostgreSQL seed stands for: the cluster, its replication settings, and its faults."""

from dataclasses import dataclass, replace
from random import Random
from typing import Final

from tests.simulation.files import NAMES
from tests.simulation.mix import STOP_ALL, Mix, draw
from tests.simulation.pairs.mix import BOOTS_ALONE, HANDOVER_CUT, OPERATOR
from tests.simulation.postgresql.faults import FALLBACK_FAULTS, HOUR_NS, POSTGRES_FAULTS
from watchdog.timing.instant import SECOND

FIRST_SEED: Final = 1_000_000_000
"""Seeds from here on run PostgreSQL."""
GENERAL_KINDS: Final = (
    "node crash",
    "guardian crash",
    "power loss",
    "node freeze",
    "guardian freeze",
    "freeze of user space",
    "loss",
    "TCP stalled",
    "delay of seconds",
    "one-way cut",
    "symmetric partition",
    "bridge partition",
    "fsync delay",
    "fsync error",
    "health flap",
    "stop of a node",
    "drain",
    "pause",
    "keeper gone",
)
"""Without lost state files."""
WAITING_LEVELS: Final = ("on", "remote_apply")
SWITCHOVERS: Final = ("switchover", "resign", "switchover in trouble")
LOSS_ACCEPTED: Final = "loss accepted"
LONG_ABSENCE: Final = "long absence of the standby"
PAIR_KINDS: Final = (OPERATOR, HANDOVER_CUT, BOOTS_ALONE, LOSS_ACCEPTED, LONG_ABSENCE)
CHECKPOINTER_BUSY: Final = "checkpointer busy"
PAIR_SHARE: Final = 0.25


@dataclass(frozen=True, slots=True)
class DatabaseConfig:
    """The settings of all servers."""

    standby_count: int = 1
    """The number in `synchronous_standby_names`; 0: that setting is empty."""
    listed: tuple[str, ...] = ("*",)
    synchronous_commit: str = "on"
    delayed_node: str = ""
    apply_delay_ns: int = HOUR_NS
    """`recovery_min_apply_delay` of that node."""
    lag_max: int | None = 64 << 20
    falls_back: bool = False
    """`synchronous_fallback`."""
    hung_ms: int = 30_000

    @property
    def standby_names(self) -> str:
        """`synchronous_standby_names`."""
        return f"ANY {self.standby_count} ({', '.join(self.listed)})" if self.standby_count else ""

    @property
    def awaits_standbys(self) -> bool:
        """Whether commits wait for the standbys in `synchronous_standby_names`."""
        return self.synchronous_commit in WAITING_LEVELS

    @property
    def confirmations(self) -> int:
        """How many standbys a commit waits for."""
        return self.standby_count if self.awaits_standbys else 0

    @property
    def durability(self) -> str:
        """A short label for reports."""
        return "sync" if self.confirmations else "async"


def draw_cluster(
    seed: int, *, profile: str | None = None, topology: str | None = None
) -> tuple[Mix, DatabaseConfig]:
    """Draw the parameters of `seed`. Given values replace the drawn ones."""
    rng = Random(f"postgresql/{seed}")
    drawn = rng.choice(("default", "wan")), rng.choice(("3", "3", "3", "3", "2w", "2w", "5"))
    pair_rng = Random(f"postgresql/pair/{seed}")
    topology = topology or ("2" if pair_rng.random() < PAIR_SHARE else drawn[1])
    mix = draw(seed, profile=profile or drawn[0], topology=topology)
    kinds = [kind for kind in GENERAL_KINDS if rng.random() < 0.2]
    specific = (kind for kind in (*POSTGRES_FAULTS, *SWITCHOVERS) if kind != CHECKPOINTER_BUSY)
    kinds += [kind for kind in specific if rng.random() < 0.5]
    kinds += [STOP_ALL] if STOP_ALL in mix.kinds else []
    if topology == "2":
        kinds = [kind for kind in kinds if pair_rng.random() < 0.5]
        kinds += [kind for kind in PAIR_KINDS if pair_rng.random() < 0.6]
        mix = replace(mix, two_node=pair_rng.choice(("manual", "fence")))
    falls_back = topology in ("2", "2w") and pair_rng.random() < 0.7
    if falls_back and topology == "2w":
        kinds = [kind for kind in kinds if pair_rng.random() < 0.3]
        kinds += [kind for kind in FALLBACK_FAULTS if pair_rng.random() < 0.7]
    if kinds and pair_rng.random() < 0.5:  # it only matters together with another fault
        kinds.append(CHECKPOINTER_BUSY)
    mix = replace(
        mix,
        kinds=tuple(kinds) or ("power loss",),
        gap_ns=rng.choice((2, 3, 6)) * SECOND,
        phase_ns=60 * SECOND,
        rounds=1 if mix.profile == "default" else 2,
        has_keeper=True,
    )
    servers = int(mix.topology.rstrip("wt"))
    return mix, DatabaseConfig(
        standby_count=rng.choice((0, 1, 1, servers // 2)),
        synchronous_commit=rng.choices(("local", "on", "remote_apply"), (1, 8, 1))[0],
        delayed_node=rng.choice(NAMES[1:servers]) if rng.random() < 0.25 else "",
        apply_delay_ns=rng.choice((10 * SECOND, HOUR_NS)),
        lag_max=rng.choice((None, 1 << 20, 64 << 20)),
        falls_back=falls_back,
    )

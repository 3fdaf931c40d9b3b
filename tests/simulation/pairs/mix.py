"""The parameters of a seed that runs a pair. The ordinary faults are drawn as for any seed."""

from dataclasses import replace
from random import Random
from typing import Final

from tests.simulation.mix import MEMBERS, Mix, draw

FIRST_PAIR_SEED: Final = 500_000_000
MODES: Final = ("manual", "fence", "gateway")
OPERATOR: Final = "operator takes over"
MODE_CHANGED: Final = "two-node mode changed"
HANDOVER_CUT: Final = "handover, then cut"
BOOTS_ALONE: Final = "boot in a partition"
HOLDER_SILENT: Final = "holder falls silent"
FIREWALL: Final = "firewall"
GATEWAY_DOWN: Final = "gateway down"
PAIR_KINDS: Final = (
    OPERATOR,
    MODE_CHANGED,
    HANDOVER_CUT,
    BOOTS_ALONE,
    HOLDER_SILENT,
    FIREWALL,
    GATEWAY_DOWN,
)


def draw_pair(seed: int, *, profile: str | None = None, mode: str | None = None) -> Mix:
    mix, rng = draw(seed, profile=profile, topology="2"), Random(f"pair/{seed}")
    kinds = [kind for kind in mix.kinds if kind != "membership edit"]
    if rng.random() < 0.6:
        # Few kinds of faults, so that the cluster often runs long enough for a takeover.
        kinds = [kind for kind in kinds if kind == MEMBERS or rng.random() < 0.25]
    kinds += [kind for kind in PAIR_KINDS if rng.random() < 0.5] * 2
    drawn, mix = rng.choice(MODES), replace(mix, takeover=rng.random() < 0.5)
    return replace(mix, kinds=tuple(kinds) or (OPERATOR,), two_node=mode or drawn)

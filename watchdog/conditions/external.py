"""The conditions of the addresses that a provider moves, such as cloud addresses and DNS names."""

from typing import Final

from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import Condition, Impact, Trait

TITLE: Final = "External addresses"
SAMPLES: Final = {
    "address": "192.0.2.10",
    "detail": "Permission denied",
    "peer": "c",
    "repair": "check the provider's API and the network path to it",
}

CHECK_API: Final = "check the provider's API and the network path to it; quorumdog retries"
RECONFIGURE: Final = "{repair}; then run `quorumdog reload` on {node}"
MOVE_AWAY: Final = (
    "if `quorumdog check` on {peer} reaches the provider, run `quorumdog switchover {peer}`; "
    "{repair}"
)

EXTERNAL_ABSENT: Final = Condition(
    Code.EXTERNAL_ABSENT,
    Severity.OUTAGE,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The provider has not confirmed that an external address leads to the coordinator.",
    confirm="Run `quorumdog check` on the coordinator, or look the address up at the provider.",
    cause="{address} has not arrived on {node}, because the provider has not answered "
    "yet{detail:?}",
    remedy="wait while {node} claims it, or see `event=external_claimed` in its log",
    explains=(Code.TAKING_OVER,),
)
STILL_MOVING: Final = EXTERNAL_ABSENT.variant(
    cause="{address} has not arrived on {node}, because the provider is still moving it{detail:?}"
)
ROUTED_ELSEWHERE: Final = EXTERNAL_ABSENT.variant(
    cause="{address} has not arrived on {node}, because the provider routes it elsewhere{detail:?}"
)
CLAIM_FAILED: Final = EXTERNAL_ABSENT.variant(
    cause="{address} has not arrived on {node}, because the provider fails{detail:?}",
    remedy="{repair}",
    explains=(Code.TAKING_OVER, Code.PROVIDER_FAILED),
)
LAST_SEEN_ELSEWHERE: Final = CLAIM_FAILED.variant(
    remedy="{repair}; or return to where it was last seen: `quorumdog switchover {peer}`"
)
LAST_SEEN_HERE: Final = CLAIM_FAILED.variant(
    cause="{address} was last seen on {node}, but may have moved since, and the provider "
    "fails{detail:?}"
)

PROVIDER_FAILED: Final = Condition(
    Code.PROVIDER_FAILED,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="The provider of an external address is misconfigured, or its API fails. Nothing "
    "moves because of that (docs/reference/providers.md).",
    confirm="`quorumdog check` on that node calls the provider.",
    cause="{node} would not be able to claim {address}{detail:?}",
    remedy="{repair}",
    traits=Trait.WINS_ANYWAY | Trait.WITHOUT_FINDING,
)
PROVIDER_FAILED_ON_HOLDER: Final = PROVIDER_FAILED.variant(blocks_switchover=False)
PROVIDER_FAILED_ON_COORDINATOR: Final = PROVIDER_FAILED.variant(
    impact=Impact.NONE,
    blocks_switchover=False,
    cause="{node} cannot verify that it still has {address}{detail:?}",
    traits=Trait.NONE,
)

PROVIDER_WARNING: Final = Condition(
    Code.PROVIDER_WARNING,
    Severity.WARNING,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The provider has moved the address, but reports something that may keep clients from "
    "following it.",
    confirm="`quorumdog check` on the coordinator calls the provider.",
    cause="the provider of {address} warns: {detail}",
    remedy="{repair}",
)

EXTERNAL_CONTESTED: Final = Condition(
    Code.EXTERNAL_CONTESTED,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="Another cluster or a script keeps claiming an external address.",
    confirm="The provider's audit log shows who moves it.",
    cause="something keeps moving {address} away from {node}, which now claims it less often",
    remedy="stop the other cluster or script, then run `quorumdog reload` on {node}",
    traits=Trait.WITHOUT_FINDING,
)

"""The providers that come with quorumdog, and what each accepts in `[external.NAME]`.

The configuration is validated with these declarations, so this module imports no provider.
The provider NAME runs as `python -I -m watchdog.providers NAME ACTION`.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

from watchdog.plan.model import ExternalPlan


class Declaration(NamedTuple):
    params: tuple[str, ...]
    """The keys that `params` may have."""
    problems: Callable[[ExternalPlan], Iterable[tuple[str, str]]]
    """Yields each error in the table as one node sees it, as (problem, remedy)."""


SHIPPED: Final[Mapping[str, Declaration]] = {}

"""How far a takeover raises the election term, and what a term therefore reveals.

A *takeover* continues without nodes that an operator, a fence agent or a gateway test has declared
off. Their terms are unknown, so it skips far more terms than their own elections could use.
"""

from typing import Final

LEFT_OUT_STEP: Final = 100_000
"""The minimum increase of the term when `quorumdog form --without` removes votes."""
PAIR_STEP: Final = 1_000
"""The minimum increase of the term when one node of a pair takes the deciding vote."""


def is_before_takeover(earlier: int, term: int, *, is_pair: bool = False) -> bool:
    """Return True if there was a takeover between the terms `earlier` and `term`."""
    return term - earlier >= (PAIR_STEP if is_pair else LEFT_OUT_STEP) // 2


def may_have_served_on(epoch: int, successor: int, *, is_pair: bool, was_alone: bool) -> bool:
    """Return True if the primary of `epoch` may have served beside that of the epoch `successor`.

    Nothing shows whether a node was rightly declared off, so that primary may have any number of
    writes that no other node has. In a pair, takeovers are routine, and lose only what a failover
    may lose, unless the primary `was_alone` for longer than a takeover takes.
    """
    return is_before_takeover(epoch, successor, is_pair=is_pair) and (was_alone or not is_pair)

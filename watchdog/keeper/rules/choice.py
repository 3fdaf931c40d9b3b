"""Choice: which server is promoted when the primary is gone. Or none, and who is awaited.

Only servers count that have stopped receiving in this epoch: the position of any other one may
still change, and an old primary could get a confirmation from it.  The newest timeline wins before
the position, because more WAL on an older timeline is WAL that nobody has seen.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from watchdog.keeper.rules.line import Line
from watchdog.keeper.rules.synchronous import Synchronous


class Answer(NamedTuple):
    """The server of a node, after it has stopped receiving."""

    node: str
    system: int
    timeline: int
    position: int
    is_fork: bool = False
    """It became a primary while another node was writing."""
    was_there: bool = True
    """Its keeper has seen the last primary leading, so the standby followed until the end."""


class Last(NamedTuple):
    """What is known of the last primary."""

    line: Line
    synchronous: Synchronous = Synchronous()
    """For whom its commits waited."""
    position: int = 0
    """How far its WAL was when it was heard last."""


class Choice(NamedTuple):
    """The result."""

    node: str | None
    """The node whose server is promoted; None if none may be."""
    why: str
    lost: int = 0
    """Bytes of WAL of the last primary that the chosen server does not have, as far as known."""


def choose(
    answers: Sequence[Answer], last: Last, members: Collection[str], lag_max: int | None = None
) -> Choice:
    """Choose among the answers, which are in the order of preference.

    `members`: all nodes with a server. `lag_max`: bytes that a failover may lose.
    """
    line = last.line
    sound = [a for a in answers if a.system == line.system and not a.is_fork]
    own = next((a for a in sound if a.node == line.node and a.timeline == line.timeline), None)
    if own is not None:
        # It has every row that it has ever confirmed.
        return Choice(own.node, "it was the last primary")
    on_line = [answer for answer in sound if answer.timeline == line.timeline]
    if not on_line:
        return Choice(None, f"waits for {line.node}: no other server has timeline {line.timeline}")
    missing = last.synchronous.missing([a.node for a in on_line], line.node, members)
    if missing:
        names = ", ".join(missing)
        return Choice(None, f"waits for {names} or {line.node}: they may have confirmed commits")
    if not last.synchronous.need and not any(answer.was_there for answer in on_line):
        return Choice(
            None, f"waits for {line.node}: after an outage of all nodes rows may be missing"
        )
    best = max(on_line, key=lambda answer: answer.position)  # the first one of equal ones
    lost = 0 if last.synchronous.need else max(0, last.position - best.position)
    if lag_max is not None and lost > lag_max:
        what = (
            f"{best.node} lacks {lost} bytes, and {lag_max} are allowed "
            f"(`quorumdog takeover --accept-loss` on {best.node} accepts that)"
        )
        return Choice(None, f"waits for {line.node}: {what}")
    return Choice(best.node, f"it is ahead on timeline {line.timeline}", lost)

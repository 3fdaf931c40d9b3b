"""`quorumdog why`: explains the last move of the VIPs, or an earlier one, in a few sentences."""

import json
from collections.abc import Iterator
from typing import Final, Unpack

import click

from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand
from watchdog.cli.common.local import REFUSED_CODE, DaemonOptions, fail, printable
from watchdog.cli.common.times import moment, read_moment
from watchdog.cli.monitoring.history_fetcher import HistoryFetcher
from watchdog.history.causes import Explanation, away_text, explain, obstacles, outage_text
from watchdog.history.reading import last_move, nearest_move, run, why_json

LAST_MAX: Final = 1000


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS])
@click.option(
    "--last",
    type=click.IntRange(1, LAST_MAX),
    default=1,
    metavar="N",
    help="Explain the Nth most recent move.",
)
@click.option("--at", metavar="TIME", help="The move nearest to this time: 03:12, or 2h ago.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object and nothing else.")
def command(*, last: int, at: str | None, as_json: bool, **where: Unpack[DaemonOptions]) -> None:
    """Explain why the VIPs moved, or why no node has them now.

    Run it on any node. All nodes are queried, and unreachable ones are listed.

    Exit code: 0 explained, 1 no such move or its cause is unknown, 3 the daemon is unreachable.
    """
    at_ms = None if at is None else read_moment(at)
    steps = last_move(last) if at_ms is None else nearest_move(at_ms)
    move, known, is_first, histories = run(steps, HistoryFetcher(**where))
    if move is None:
        text = f"the histories of all nodes contain {known} move{'' if known == 1 else 's'}"
        silent = [f"{one.name}: {one.error}" for one in histories if one.error]
        for one in histories:
            if not known and one.current and not one.current.coordinator:
                silent += ["there is no coordinator now", *obstacles(one)]
        fail(REFUSED_CODE, "no such move is known", text, *map(printable, silent))
    if at_ms is not None and is_first and move.began_ms > at_ms:
        text = f"quorumdog: no move is known before {moment(at_ms)}; this is the first one after it"
        click.echo(text, err=True)
    found = explain(move, histories)
    if as_json:
        click.echo(json.dumps(why_json(found), indent=2))
    else:
        for line in lines(found):
            click.echo(printable(line))
    if not found.cause:
        raise SystemExit(REFUSED_CODE)


def lines(found: Explanation) -> Iterator[str]:
    move = found.move
    where = f"from {move.former} to {move.winner}" if move.former else f"to {move.winner}"
    if move.former == move.winner:
        where = f"away from {move.winner} and back to it"
    if found.is_vip_answering:
        yield f"{moment(move.at_ms)}: {outage_text(found)}"
    elif not move.winner:
        lost = f" since {move.former} lost them" if move.former else ""
        yield f"{moment(move.at_ms)}: OUTAGE: {outage_text(found)}{lost}"
    elif move.delay_ms is None:
        yield f"{moment(move.at_ms)}: {move.winner} was elected, but has not taken the VIPs"
    elif move.awaited:
        yield f"{moment(move.at_ms)}: {move.winner} was elected, but {move.awaited} has not arrived"
    else:
        yield f"{moment(move.at_ms)}: the VIPs moved {where}"
    yield f"  first:    {found.cause or 'not known'}"
    yield f"  then:     {'; '.join(found.then)}"
    yield f"  away:     {_away(found)}"
    if found.overlap:
        since_ms, until_ms = found.overlap
        yield (
            f"  overlap:  split brain: both {move.former} and {move.winner} held the VIPs from "
            f"{moment(since_ms)} to {moment(until_ms)} ({(until_ms - since_ms) / 1000:.2f} s)"
        )
    for text in found.now:
        yield f"  now:      {text}"
    if found.hint:
        yield f"  look at:  {found.hint}"
    for text in found.since:
        yield f"  since:    {text}"
    for text in found.besides:
        yield f"  besides:  {text}"
    for text in found.unknown:
        yield f"  unknown:  {text}"


def _away(found: Explanation) -> str:
    if found.is_vip_answering:
        return "probably not at all"
    if found.move.awaited:
        return f"since {moment(found.move.lost_ms)}; this move has not ended it"
    if found.move.delay_ms is None:
        began = f"; it began at {moment(found.move.lost_ms)}" if found.move.winner else ""
        return f"not over yet{began}"
    allowed = f"{found.allowed_ms / 1000:.2f} s"
    limit = f"after a silent failure it is {allowed} at most" if found.allowed_ms else ""
    if found.away_ms is None:
        return f"not recorded; {limit}" if limit else "not recorded"
    away = away_text(found)
    if found.ready_after_ms:
        return f"{away}; hook and services were ready {found.ready_after_ms / 1000:.2f} s later"
    is_relevant = limit and found.away_ms <= found.allowed_ms
    return f"{away} ({limit})" if is_relevant else away

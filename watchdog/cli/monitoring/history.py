"""`quorumdog history`: lists what happened on all nodes, or only the moves of the VIPs."""

import contextlib
import json
import time
from collections.abc import Iterator
from typing import Final, Unpack

import click

from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand
from watchdog.cli.common.local import DaemonOptions, printable
from watchdog.cli.common.stdout import has_reader
from watchdog.cli.common.times import moment, read_moment
from watchdog.cli.monitoring.history_fetcher import HistoryFetcher
from watchdog.history.causes import explain
from watchdog.history.moves import NodeEvent, NodeHistory, find, in_order
from watchdog.history.reading import (
    all_moves,
    event_json,
    everything,
    histories_in,
    move_json,
    near,
    run,
)

DEFAULT_SINCE: Final = "24h"
POLL_S: Final = 1.0
BATCH_LINES: Final = 1000
"""The number of lines per write; printing them one by one is much slower."""
STDOUT: Final = 1


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS])
@click.option(
    "--since",
    default=DEFAULT_SINCE,
    show_default=True,
    metavar="TIME",
    help="Start time: 03:12, or 2h for the last two hours.",
)
@click.option("--moves", "only_moves", is_flag=True, help="List only the moves of the VIPs.")
@click.option("--follow", is_flag=True, help="Keep running and print new events.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line.")
def command(
    *, since: str, only_moves: bool, follow: bool, as_json: bool, **where: Unpack[DaemonOptions]
) -> None:
    """List what happened on all nodes, in the order of the elections.

    `quorumdog why` explains a move. docs/reference/log.md explains the events.

    Exit code: 0 shown, 3 the daemon is unreachable.
    """
    if only_moves and follow:
        raise click.UsageError("--follow and --moves cannot be combined")
    since_ms = read_moment(since)
    fetch = HistoryFetcher(**where)
    histories = run(all_moves(since_ms) if only_moves else everything(since_ms), fetch)
    for one in histories:
        if one.error:
            click.echo(printable(f"{one.name}: {one.error}"), err=True)
    if only_moves:
        _print_moves(histories, since_ms, as_json=as_json)
        return
    events = [event for event in in_order(histories) if event.at_ms >= since_ms]
    _print_events(events, as_json=as_json)
    if follow:
        with contextlib.suppress(KeyboardInterrupt):
            _follow(fetch, histories, as_json=as_json)


def _print_moves(histories: list[NodeHistory], since_ms: int, *, as_json: bool) -> None:
    for move in find(histories):
        if move.at_ms < since_ms and move.delay_ms is not None:
            continue
        if as_json:
            click.echo(json.dumps(move_json(move)))
            continue
        cause = explain(move, near(histories, move)).cause or "the cause is not known"
        state = "" if move.state == "done" else f" ({move.state})"
        route = f"{move.former or '-'} -> {move.winner or '-'}{state}"
        line = f"{moment(move.at_ms)}  {route}  {cause}"
        click.echo(printable(line))


def _print_events(events: list[NodeEvent], *, as_json: bool) -> None:
    for start in range(0, len(events), BATCH_LINES):
        part = events[start : start + BATCH_LINES]
        texts = (json.dumps(event_json(e)) if as_json else " ".join(_format(e)) for e in part)
        click.echo("\n".join(map(printable, texts)))


def _format(event: NodeEvent) -> Iterator[str]:
    entry = event.entry
    yield f"{moment(event.at_ms)}  {event.history.name}  {entry.part}  {entry.event}"
    for name, value in entry.fields.items():
        text = "none" if value is None else str(value)
        yield f"{name}={json.dumps(text, ensure_ascii=False) if ' ' in text or not text else text}"


def _follow(fetch: HistoryFetcher, histories: list[NodeHistory], *, as_json: bool) -> None:
    """Poll every node's history and print new entries until standard output is closed."""
    last = {one.name: one.entries[-1].no if one.entries else 0 for one in histories}
    while has_reader(STDOUT):
        time.sleep(POLL_S)
        found = histories_in(fetch({}))
        events = [e for e in in_order(found) if e.entry.no > last.get(e.history.name, 0)]
        _print_events(events, as_json=as_json)
        last |= {one.name: one.entries[-1].no for one in found if one.entries}

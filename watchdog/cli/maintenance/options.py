"""The options that the maintenance commands share, and the display of maintenance in `status`."""

import os
import pwd
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

import click

from watchdog.cli.common.times import SPAN_FORMS, read_span, short_moment
from watchdog.status.reply import MaintenanceStatus, StatusReply

REASON_MAX: Final = 200
FOR_HELP: Final = "How long: 90s, 30m, 2h, 3d."
FOREVER_HELP: Final = "Until it is cancelled manually."
REASON_HELP: Final = "Shown in `status`, the log and the history of all nodes."
CANCEL_COMMANDS: Final = {
    "drain": "quorumdog drain {node} --off",
    "pause": "quorumdog resume",
    "switchover": "quorumdog switchover --cancel",
}


def duration_fields(span: str | None, *, forever: bool) -> dict[str, object]:
    """Convert `--for` or `--forever` to request fields. Raises UsageError unless one is given."""
    if forever and span is not None:
        raise click.UsageError("--for and --forever cannot be combined")
    if forever:
        return {"forever": True}
    if span is None:
        raise click.UsageError(f"--for is missing: {SPAN_FORMS}; or --forever")
    try:
        return {"for_ms": read_span(span)}
    except click.BadParameter as error:
        raise click.UsageError(f"--for {error.message}") from None


def reason(_: click.Context, __: click.Parameter, value: str) -> str:
    return one_line(value)


def one_line(value: str) -> str:
    """Validate the text of `--reason` as one short printable line. Raises click.BadParameter."""
    value = value.strip()
    if len(value) > REASON_MAX:
        raise click.BadParameter(f"the reason has {len(value)} characters; limit: {REASON_MAX}")
    if not value.isprintable():
        raise click.BadParameter("the reason must be one line of printable text")
    return value


def user() -> str:
    """Return the name of the invoking user; under sudo, that of the original user."""
    try:
        name = os.environ.get("SUDO_USER") or pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        name = f"uid {os.getuid()}"
    return name[:REASON_MAX] if name.isprintable() else f"uid {os.getuid()}"


def until(row: MaintenanceStatus, now: datetime | None = None) -> str:
    """Format the expiry of a drain or pause, such as `until 14:00`."""
    return "indefinitely" if row["until"] is None else f"until {due(row, now)}"


def due(row: MaintenanceStatus, now: datetime | None = None) -> str:
    """Format when a switchover is due, or when a drain or pause expires, such as `14:00`."""
    if row["until"] is None:
        return "an unknown time"
    return short_moment(datetime.fromisoformat(row["until"]), now or datetime.now(UTC))


def lines(body: StatusReply, now: datetime | None = None) -> Iterator[str]:
    """Yield a line for each drain, pause or scheduled switchover, with how to cancel it."""
    for row in body["planned_work"]:
        by = f"by {row['by']}: {row['reason']}" if row["reason"] else f"by {row['by']}"
        end = f"`{CANCEL_COMMANDS[row['kind']].format(node=row['node'])}` cancels it"
        when = until(row, now)
        match row["kind"]:
            case "drain":
                is_leading = row["node"] == body["coordinator"]
                how = "; it remains coordinator until another node is ready" if is_leading else ""
                yield f"{row['node']} is drained {when} {by}{how} ({end})"
            case "pause":
                what = "health checks, priorities and failback cause no failover"
                yield f"paused {when} {by}; {what} ({end})"
            case _:
                to = row["node"] or "the best other node"
                yield f"switchover to {to} scheduled for {due(row, now)} {by} ({end})"

"""Results of the survey's query."""

from typing import Any


def sender(name: str, behind_bytes: int = 0, behind_s: float = 0, **changes: Any) -> dict[str, Any]:
    """A WAL sender whose client is on a separate network."""
    return {
        "application_name": name,
        "address": "192.0.2.1",
        "state": "streaming",
        "sync": "async",
        "flush_lsn": "0/3000000",
        "behind_bytes": behind_bytes,
        "behind_s": behind_s,
        "is_standby": True,
    } | changes


def sample(*senders: dict[str, Any], **changes: Any) -> dict[str, Any]:
    """An asynchronous primary; with `role="standby"`, a healthy standby."""
    return {
        "role": "primary",
        "synchronous": "",
        "synchronous_commit": "on",
        "commits_wait": True,
        "flush_lsn": "0/3000000",
        "sessions": {"free": 50, "awaits_standby": None, "awaits_disk": False},
        "names_overridden": False,
        "streaming": True,
        "behind_bytes": None,
        "replay_paused": False,
        "replay_delayed": False,
        "replay_lsn": "0/3000000",
        "replay_behind_bytes": 0,
        "standbys": list(senders),
    } | changes

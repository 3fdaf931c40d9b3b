"""Encodes the `voters` field of the log event `lease_lost`, which `quorumdog why` evaluates."""

import re
from collections.abc import Iterable
from typing import NamedTuple


class VoterReply(NamedTuple):
    """The last reply of a voter before a coordinator's lease expired."""

    name: str
    age_ms: int | None
    """The age of the last lease renewal that this voter granted; None if it granted none."""
    is_stopped: bool
    refusal: str


def encode_replies(replies: Iterable[VoterReply]) -> str:
    return ",".join(
        f"{name}:{'' if age_ms is None else age_ms}:{is_stopped:d}:{refusal}"
        for name, age_ms, is_stopped, refusal in replies
    )


def decode_replies(field: str) -> list[VoterReply]:
    """Skip malformed items, since the history shortens a long field in the middle."""
    items = re.findall(r"(?:^|,)([^\s,:]+):(\d{0,15}):([01]):(\w*)", field)
    return [
        VoterReply(name, int(age_ms) if age_ms else None, stopped == "1", refusal)
        for name, age_ms, stopped, refusal in items
    ]

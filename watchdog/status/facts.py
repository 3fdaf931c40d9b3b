"""Encodes facts: small records in which a node tells its peers about itself.

They let all nodes report the same status. Each fact is a TypedDict, and has a name (its topic). It
is sent as JSON in the `facts` field of the HELLO message, so a new topic or key needs no change of
the protocol.

No vote, lease or eligibility depends on a fact. Facts about checks and external addresses do affect
the order of candidates, and can postpone a failback.
"""

import json
from collections.abc import Mapping
from typing import Final, TypeVar

from watchdog.status.parse import converted

SIZE_MAX: Final = 1024
"""The limit of one encoded fact in bytes. Released versions refuse a longer value in a message."""
TOPICS_MAX: Final = 16

Facts = Mapping[str, bytes]
"""The encoded facts of one node by topic. Versions before 0.4.0 publish none."""
Fact = TypeVar("Fact")


def encode(value: Mapping[str, object]) -> bytes:
    """Encode a fact as JSON. Return b"" if it exceeds SIZE_MAX; readers treat that as missing."""
    data = json.dumps(value, separators=(",", ":")).encode()
    return data if len(data) <= SIZE_MAX else b""


def read(facts: Facts, topic: str, kind: type[Fact]) -> Fact | None:
    """Return the fact under `topic` as the TypedDict `kind`; None if it is absent or malformed.

    The sender may be another version, so fields are converted like those of a status reply.
    """
    try:
        return converted(kind, json.loads(facts[topic]))
    except (KeyError, ValueError, RecursionError):
        return None

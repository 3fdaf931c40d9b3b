"""The interface of a provider: a program that routes an external address to this node.

The daemon runs `PROGRAM claim` or `PROGRAM report` with a `Request`, and reads an `Answer` from the
last line of its output. docs/reference/providers.md is the specification.
"""

import json
import math
import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Final, Literal, NamedTuple

Action = Literal["claim", "report"]
RETRY_AFTER_MAX_S: Final = 3600


class State(StrEnum):
    HERE = "here"
    ELSEWHERE = "elsewhere"
    """The address is routed to another machine, or to none."""
    PENDING = "pending"
    """The provider has accepted a move, and has not completed it."""
    UNKNOWN = "unknown"
    """The call failed for a reason that may be temporary, such as an outage or a rate limit."""
    MISCONFIGURED = "misconfigured"
    """The query failed for a reason that the operator must correct."""


FAILURES: Final = (State.UNKNOWN, State.MISCONFIGURED)
WARNING_PREFIX: Final = "warning: "
_LINE: Final = re.compile(
    rf"({'|'.join(State)}):?(?: retry-after=([0-9]{{1,12}}(?:\.[0-9]+)?))?((?:; warning:)? .*)?"
)


class Request(NamedTuple):
    """The input of a provider, which it gets both as JSON on stdin and in its environment."""

    action: Action
    name: str
    address: str
    cluster: str
    node: str
    node_address: str
    interface: str
    epoch: int
    """The coordinator's epoch; 0 if a standby or `quorumdog check` only verifies its access."""
    deadline_ms: int
    """The time after which the program is killed."""
    credentials_file: str
    """The path of a private copy of the credentials, on an inherited descriptor; "" if none."""
    params: Mapping[str, str]

    def encoded(self) -> str:
        return json.dumps({"schema": 1, **self._asdict()}) + "\n"

    def variables(self) -> dict[str, str]:
        values = self._asdict()
        values |= {f"param_{name}": value for name, value in values.pop("params").items()}
        return {f"QUORUMDOG_{name.upper()}": str(value) for name, value in values.items()}


def parse_request(text: str) -> Request:
    """Decode a provider's stdin. Raises ValueError or KeyError."""
    values = json.loads(text)
    return Request(*(values[name] for name in Request._fields))


class Answer(NamedTuple):
    state: State
    detail: str = ""
    remedy: str = ""
    """After a successful call, this may be an encoded `ProviderWarning` instead."""
    retry_after_s: int = 0
    """The provider must not be called again for this long."""

    def line(self) -> str:
        wait = f"retry-after={self.retry_after_s}" if self.retry_after_s else ""
        detail = re.sub(r";\s", ", ", self.detail)  # the first semicolon introduces the remedy
        remedy = f"; {self.remedy}" if self.remedy else ""
        return " ".join(f"{self.state} {wait} {detail}{remedy}".split())


class ProviderWarning(NamedTuple):
    """Something for the operator to correct, which does not keep the address from moving."""

    text: str
    remedy: str

    def encoded(self) -> str:
        return f"{WARNING_PREFIX}{self.text}; {self.remedy}"


def warning_in(remedy: str) -> ProviderWarning | None:
    """Return the warning that a successful answer has in place of a remedy, if any."""
    text, _, advice = remedy.removeprefix(WARNING_PREFIX).partition("; ")
    return ProviderWarning(text, advice) if remedy.startswith(WARNING_PREFIX) else None


def parse_answer(line: str) -> Answer | None:
    """Decode `STATE [retry-after=SECONDS] [DETAIL[; REMEDY]]`; None if `line` is something else."""
    printable = "".join(char if char.isprintable() else " " for char in line)
    found = _LINE.fullmatch(" ".join(printable.split()))
    if not found:
        return None
    detail, _, remedy = (found[3] or "").lstrip().partition("; ")
    wait_s = min(math.ceil(float(found[2] or 0)), RETRY_AFTER_MAX_S)
    return Answer(State(found[1]), detail, remedy, wait_s)

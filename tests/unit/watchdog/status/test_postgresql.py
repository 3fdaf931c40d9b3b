"""Problems in a keeper's payload."""

import json

import pytest

from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.server import PrimaryRecord
from watchdog.status.postgresql import NodeProblem, encode, problems_in_payload, replace_in_payload

PROBLEM = NodeProblem("b", "server_down", "it is down", "start it")


@pytest.mark.parametrize(
    ("cause", "shown"),
    [
        ("user=r password=s3 port=1", "user=r password=*** port=1"),
        (r"sslpassword = 'a \' b' port=1", "sslpassword = *** port=1"),
        ("postgresql://r:s@3@a/db", "postgresql://r:***@a/db"),
        ("password authentication\nfailed\x1b", "password authentication failed?"),
    ],
)
def test_a_cause_is_one_line_without_passwords(cause: str, shown: str) -> None:
    """It may quote an error of libpq, and ends up on the web page."""
    assert encode([PROBLEM._replace(cause=cause)])[0]["cause"] == shown


def test_problems_never_overflow_the_payload() -> None:
    """The node process would reject the whole report."""
    long = "\U0001f600" * 1000
    rows = encode([PROBLEM._replace(cause=long, remedy=long)] * 50)
    assert rows
    assert len(json.dumps(rows)) < 8000


def test_a_payload_without_a_record_carries_problems_but_no_claim() -> None:
    """The keeper may never have started."""
    text = replace_in_payload("", [PROBLEM])
    assert (problems_in_payload(text), payload.read(text, "b")) == ([PROBLEM], None)


def test_replacing_problems_keeps_the_rest_of_the_payload() -> None:
    """A failover may depend on it."""
    before = payload.KeeperPayload(PrimaryRecord(1, 2, 3, "a"), reached=5, published={"other": 1})
    assert problems_in_payload(payload.write(before)) == []
    after = payload.read(replace_in_payload(payload.write(before), [PROBLEM]), "b")
    assert after == before._replace(published={"other": 1, "problems": encode([PROBLEM])})

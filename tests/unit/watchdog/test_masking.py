"""Credentials are masked in the output of other programs, and nothing else is."""

import pytest

from lifecheck.probes import outcomes
from watchdog.masking import mask
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import CallExit, result_of


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("mysql://app:S3@localhost/x", "mysql://app:***@localhost/x"),
        ("redis://:S3@h amqp://u:S/3@4@h", "redis://:***@h amqp://u:***@h"),
        ("smtp://me@example.org:S3@h", "smtp://me@example.org:***@h"),
        ("https://S3@example.org/x", "https://***@example.org/x"),
        ("app:S3@tcp(db:3306)/x", "app:***@tcp(db:3306)/x"),
        ("http://h/?user=a&password=S3&x=1", "http://h/?user=a&password=***&x=1"),
        ("REDISCLI_AUTH=S3 erlang_cookie='S 3' x=1", "REDISCLI_AUTH=*** erlang_cookie=*** x=1"),
        ("community = S,3", "community = ***"),
        ('{"api_key": "S 3", "n": 1}', '{"api_key": ***, "n": 1}'),
        ("fence --password S3 --ip h", "fence --password *** --ip h"),
        ("cookie: S3", "cookie: ***"),
        ("Authorization: Bearer S3 sent", "Authorization: Bearer *** sent"),
        ("said 'token=S3'", "said 'token=***'"),
    ],
)
def test_a_credential_is_masked(text: str, shown: str) -> None:
    assert mask(text) == shown
    assert mask(shown) == shown


@pytest.mark.parametrize(
    "text",
    [
        "http://host:8080/users/a@b",
        "postgresql://app@db/x",
        "Access denied for user 'a'@'h' (using password: YES)",
        "/etc/passwd: unreadable",
        "invalid token: it has expired",
        "passed=3 author=me",
    ],
)
def test_other_text_is_unchanged(text: str) -> None:
    assert mask(text) == text


def test_an_agent_shows_no_secret_parameter_even_without_its_name() -> None:
    params = {
        "DATABASE_URL": "mysql://app:S3%21url@localhost/x",
        "REDISCLI_AUTH": "S3_auth",
        "erlang_cookie": "S3_cookie",
        "community": "S3_snmp",
    }
    service = ServicePlan("app", "app", "program", "/app", params)
    exited = CallExit(1, " ".join(["S3!url", *params.values()]), 1)
    shown = "exit code 1: *** mysql://app:***@localhost/x *** *** ***"
    assert result_of(service, "start", exited).text == shown


def test_a_check_masks_a_password_before_it_truncates_the_line() -> None:
    line = f"mysql://app:{'S3' * 900}@db"
    assert outcomes.interpret_exit("exit", 1, line).detail == "exit code 1: mysql://app:***@db"
    assert outcomes.quoted(line.encode()) == "'mysql://app:***@db'"


@pytest.mark.parametrize("quote", ["", "'"])
def test_a_very_long_value_is_masked_to_the_end_of_its_line(quote):
    text = f"token={quote}{'x' * 5000}{quote} more\nnext"
    assert mask(text) == "token=***\nnext"

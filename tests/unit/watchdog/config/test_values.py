"""Single values of the file: which are accepted, and how they are converted.

Values of checks: accepted as written, or refused with the right form.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic_core import PydanticCustomError

from watchdog.config import values
from watchdog.timing.duration import format_ms


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("127.0.0.1:5432", "127.0.0.1", 5432),
        ("localhost:1", "localhost", 1),
        ("db-1.example.org:65535", "db-1.example.org", 65535),
        ("[fd00:0::1]:5432", "fd00::1", 5432),
        ("[::]:80", "::", 80),
    ],
)
def test_endpoint_is_host_and_port(text: str, host: str, port: int) -> None:
    """IPv6 addresses have brackets, and are shortened."""
    assert values.read_endpoint(text) == (host, port)


def hint_of(read: object, value: object) -> str:
    """Return the hint of the refusal."""
    assert callable(read)
    with pytest.raises(PydanticCustomError) as refused:
        read(value)
    assert refused.value.context is not None
    return str(refused.value.context["hint"])


@pytest.mark.parametrize(
    ("read", "value", "hint"),
    [
        (values.read_endpoint, "fd00::1:5432", "write [fd00::1]:5432"),
        (values.read_endpoint, "10.0.0.1", "write 10.0.0.1:5432"),
        (values.read_listen, "localhost:8780", "write the address itself"),
        (values.read_url, "127.0.0.1:8008", "write for example http://"),
        (values.read_percent, 0.9, 'write "90%"'),
        (values.read_percent, 90, 'write "90%"'),
        (values.read_unit, "postgresql", "write postgresql.service"),
        (values.read_unit, "data.mount", "systemctl list-units"),
        (values.read_failure_action, "priority:5", "write for example priority:-2"),
        (values.read_failure_action, "priority:-0", "N is 1 to 1000"),
        (
            values.read_failure_action,
            "failover",
            "release, elsewhere, veto, restart, report, priority",
        ),
        (values.read_accelerators, ["ebpf"], "process_connector, exit_tracepoint, exiting_poll"),
        (values.read_regex, "(", r"write '\('"),
        (values.read_regex, r"\q", "in single quotes a backslash"),
        (values.read_statuses, "200", "write 200"),
    ],
)
def test_refusal_says_what_to_type_instead(read: object, value: object, hint: str) -> None:
    """Without a hint, users would have to read the source code."""
    assert hint in hint_of(read, value)


def test_password_in_a_url_is_never_shown() -> None:
    """Error messages end up in terminal histories and tickets."""
    with pytest.raises(PydanticCustomError) as refused:
        values.read_url("http://me:hunter2@127.0.0.1/")
    assert "hunter2" not in str(refused.value.context)


def test_one_value_stands_for_an_array_of_one() -> None:
    assert values.read_prefixes("/bin/x -d") == ("/bin/x -d",)
    assert values.read_prefixes(["/bin/x", "/bin/y"]) == ("/bin/x", "/bin/y")
    assert values.read_ping_targets("fd00::0:1") == ("fd00::1",)
    assert values.read_statuses(204) == (204,)


def test_priority_action_carries_its_penalty() -> None:
    assert values.read_failure_action("priority:-12") == ("priority", 12)
    assert values.read_failure_action("veto") == ("veto", 0)


def test_accelerators_keep_the_order_of_the_list() -> None:
    """Files that differ only in the order are equal."""
    assert values.read_accelerators(["exiting_poll", "process_connector"]) == (
        "process_connector",
        "exiting_poll",
    )
    assert values.read_accelerators([]) == ()


def test_numbers_are_read_as_they_are_written() -> None:
    """Percentages are written as in `df`, loads as in `uptime`."""
    assert values.read_percent("92.5%") == 92.5
    assert values.read_load(8) == 8.0


def test_pattern_and_text_are_kept_as_they_are() -> None:
    """Lifecheck compiles the pattern and sends the text."""
    assert values.read_regex(r"^\d+ rows$") == r"^\d+ rows$"
    assert values.read_send("PING\r\n") == "PING\r\n"
    assert values.read_url("http://[::1]:8008/a?b=c") == "http://[::1]:8008/a?b=c"


@pytest.mark.parametrize(
    ("text", "ms"),
    [
        ("200ms", 200), ("2s", 2_000), ("1.5s", 1_500), ("0.05s", 50), ("1m", 60_000),
        ("1h", 3_600_000), ("24h", 86_400_000), ("0ms", 0), ("5 s", 5_000), (" 1s ", 1_000),
    ],
)  # fmt: skip
def test_duration_is_read_as_whole_milliseconds(text: str, ms: int) -> None:
    """Users write units; the daemon uses milliseconds."""
    assert values.read_duration(text) == ms


@given(st.integers(min_value=0, max_value=values.DURATION_MAX_MS))
def test_written_duration_is_read_back(ms: int) -> None:
    """`format_ms` shows defaults to users, who may copy them into the file."""
    assert values.read_duration(format_ms(ms)) == ms


@given(st.text(max_size=20))
def test_any_text_is_a_duration_or_refused(text: str) -> None:
    """No text causes another exception than the refusal."""
    ms, refusal = 0, None
    try:
        ms = values.read_duration(text)
    except PydanticCustomError as error:
        refusal = error.context or {}
    assert ms >= 0
    assert refusal is None or refusal["what"]


@pytest.mark.parametrize(
    ("text", "short"),
    [
        ("10.0.0.11", "10.0.0.11"),
        ("FD00:0::0011", "fd00::11"),
        ("::", "::"),
        ("0.0.0.0", "0.0.0.0"),
    ],
)
def test_address_gets_its_short_form(text: str, short: str) -> None:
    """Two spellings of one address must compare equal."""
    assert values.read_address(text) == short


@pytest.mark.parametrize(
    ("text", "short"),
    [
        ("10.0.0.100/24", "10.0.0.100/24"),
        ("10.0.0.100/32", "10.0.0.100/32"),
        ("10.0.0.0/31", "10.0.0.0/31"),
        ("FD00::0100/64", "fd00::100/64"),
        ("fd00::100/128", "fd00::100/128"),
        ("10.0.0.100/255.255.255.0", "10.0.0.100/24"),
    ],
)
def test_virtual_address_keeps_its_prefix(text: str, short: str) -> None:
    """The prefix length is that of the network; /32 and /128 are allowed."""
    assert values.read_vip(text) == short


def test_command_is_a_path_or_an_array() -> None:
    """A string is not split, because there is no shell."""
    assert values.read_command("/bin/x") == ("/bin/x",)
    assert values.read_command(["/bin/x", "a b", ""]) == ("/bin/x", "a b", "")


def test_command_with_spaces_is_refused_with_the_array() -> None:
    """The hint can be copied into the file."""
    with pytest.raises(PydanticCustomError) as caught:
        values.read_command("/bin/x -y z")
    assert caught.value.context is not None
    assert caught.value.context["hint"].endswith('["/bin/x", "-y", "z"]')


@pytest.mark.parametrize("words", [["/x"] * 33, ["/x", "a" * 5000]])
def test_the_length_of_a_command_is_limited(words: list[str]) -> None:
    """All input from outside has a limit."""
    with pytest.raises(PydanticCustomError, match="too long"):
        values.read_command(words)


def test_long_values_are_shown_short() -> None:
    """Otherwise a message could fill a page."""
    assert len(values.shown("x" * 1000)) < 80
    assert values.shown(True) == "the boolean true"

"""Parsers for the values of checks and the health port: endpoints, patterns, limits, actions."""

import ipaddress
import math
import re
from collections.abc import Callable
from typing import Annotated, Final, NamedTuple
from urllib.parse import urlsplit

from pydantic import AfterValidator, BeforeValidator, Field

from watchdog.config.values import (
    ValueKind,
    need_text,
    read_address,
    read_duration,
    read_interface,
    read_target,
    refuse,
    shown,
)

PORT_MAX: Final = 65_535
HTTP_PORT: Final = 8780
AGENT_PORT: Final = 8781
"""The port that hints suggest for the HAProxy agent check, which is off by default."""
PATTERN_SIZE_MAX: Final = 1_000
TEXT_SIZE_MAX: Final = 4_096
ITEMS_MAX: Final = 16
PENALTY_MAX: Final = 1_000
EVERY_MIN_MS: Final = 50
BOUND_MIN_MS: Final = 10
ACCELERATORS: Final = ("process_connector", "exit_tracepoint", "exiting_poll")
"""The mechanisms that detect a process exit earlier than a pidfd does, in order of preference."""

_endpoint: Final = re.compile(r"(?:\[([^\[\]]+)\]|([^:\[\]]+)):(\d{1,5})").fullmatch
_LABEL: Final = r"[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?"
_is_host: Final = re.compile(rf"(?=.{{1,253}}$)(?:{_LABEL}\.)*{_LABEL}\.?").fullmatch
_is_unit: Final = re.compile(r"[A-Za-z0-9:_.@\\-]{1,240}\.(service|scope|slice)").fullmatch
_percent: Final = re.compile(r"(\d{1,3}(?:\.\d{1,2})?) ?%").fullmatch
_priority_penalty: Final = re.compile(r"priority:-(\d{1,4})").fullmatch
_ACTIONS: Final = ("release", "elsewhere", "veto", "restart", "report")


class HostPort(NamedTuple):
    host: str
    port: int


class FailureAction(NamedTuple):
    """The action for a failed check; `by` is the amount subtracted from the node's priority."""

    kind: str
    by: int = 0


def read_endpoint(value: object) -> HostPort:
    text = need_text(value)
    match = _endpoint(text)
    if match is None:
        refuse(f"is not in the form host:port: {text!r}", *_about_endpoint(text))
    host, port = match[1] or match[2], int(match[3])
    if not 1 <= port <= PORT_MAX:
        refuse(f"needs a port between 1 and {PORT_MAX}: {text!r}")
    return HostPort(_host(host, text, in_brackets=match[1] is not None), port)


def _about_endpoint(text: str) -> tuple[str, str]:
    if text.count(":") > 1 and not text.startswith("["):
        head, _, last = text.rpartition(":")
        why = "the colons of an IPv6 address would hide the port"
        return why, f"write [{head}]:{last}, with the actual address and port"
    if ":" not in text or text.endswith("]"):
        why = "there is no default port"
        if _endpoint(f"{text}:5432") and (_is_host(text) or text.startswith("[")):
            return why, f"write {text}:5432, with the actual port"
    return "", "write for example 127.0.0.1:5432 or [::1]:5432"


def _host(host: str, text: str, *, in_brackets: bool) -> str:
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        address = None
    if address is None and (in_brackets or not _is_host(host) or _looks_like_ipv4(host)):
        hint = "write an address or a host name: 127.0.0.1:5432, [::1]:5432, db.example.org:5432"
        refuse(f"has no valid host: {text!r}", "", hint)
    return host if address is None else address.compressed


def _looks_like_ipv4(host: str) -> bool:
    return all(part.isdigit() for part in host.split("."))


def read_listen(value: object, usual: int = HTTP_PORT) -> HostPort:
    """Parse the `address:port` of a listening socket; error hints suggest the port `usual`."""
    if isinstance(value, int) or (isinstance(value, str) and ":" not in value):
        port, host = (value, "127.0.0.1") if str(value).isdigit() else (usual, value)
        hint = f'write "{host or "127.0.0.1"}:{port}"'
        refuse(f"is not in the form address:port: {value!r}", "it needs both", hint)
    endpoint = read_endpoint(value)
    return HostPort(read_address(endpoint.host), endpoint.port)


def read_agent(value: object) -> HostPort:
    return read_listen(value, AGENT_PORT)


def read_url(value: object) -> str:
    text = need_text(value)
    hint = "write for example http://127.0.0.1:8008/health"
    if len(text) > TEXT_SIZE_MAX or not text.isascii() or " " in text or "\\" in text:
        refuse("is not a URL: it is too long, or has spaces or non-ASCII characters", "", hint)
    try:
        url = urlsplit(text)
        port, host = url.port, url.hostname
    except ValueError as error:
        refuse(f"is not a URL: {text!r}: {error}", "", hint)
    if url.scheme not in {"http", "https"}:
        refuse(f"is not an http or https URL: {text!r}", "other schemes are not supported", hint)
    if url.username is not None or url.password is not None:
        refuse(
            "has a user name in it (not shown, in case there is a password)",
            "secrets must not appear in the configuration",
            "use a URL that needs no password, or use a `command` probe",
        )
    if url.fragment or "#" in text:
        refuse(
            f"has a fragment, which is never sent to the server: {text!r}",
            "",
            "remove # and what follows",
        )
    if not host or port == 0:
        refuse(f"has no valid host: {text!r}", "", hint)
    return text


def read_regex(value: object) -> str:
    """Read a regular expression for Python's `re`; ^ and $ match at the ends of each line."""
    if not isinstance(value, str):
        refuse(f"needs a regular expression, found {shown(value)}", "", 'write it in quotes: "^OK"')
    if not value:
        refuse("is empty", "an empty expression matches everything", 'write for example "^OK"')
    if len(value) > PATTERN_SIZE_MAX:
        refuse(f"has {len(value)} characters; at most {PATTERN_SIZE_MAX} are allowed")
    try:
        re.compile(value, re.MULTILINE)
    except (re.error, OverflowError, RecursionError) as error:
        hint = r"in single quotes a backslash is literal: '^\d+ rows'"
        if "\\" not in value and "'" not in value:
            literal = re.sub(r"([.^$*+?{}\[\]|()])", r"\\\1", value)
            hint = f"to match the text literally, write '{literal}'"
        refuse(f"is not a regular expression: {value!r}: {error}", "", hint)
    return value


def read_send(value: object) -> str:
    """Validate the text that a TCP probe sends after connecting; control characters are allowed."""
    if not isinstance(value, str):
        refuse(f"needs a string, found {shown(value)}", hint=r'write it in quotes: "PING\r\n"')
    if not value or len(value) > TEXT_SIZE_MAX:
        refuse(f"has {len(value)} characters; 1 to {TEXT_SIZE_MAX} can be sent")
    return value


def read_prefixes(value: object) -> tuple[str, ...]:
    found = tuple(need_text(item) for item in _items(value, "a command-line prefix"))
    if any(not item.strip() for item in found):
        refuse(
            "contains an empty string",
            "an empty prefix matches every process",
            "write the path of the program, as `ps -eo args` shows it",
        )
    if any(len(item) > TEXT_SIZE_MAX for item in found):
        refuse(f"is too long: at most {TEXT_SIZE_MAX} characters")
    return found


def read_addresses(value: object) -> tuple[str, ...]:
    """Parse the address, or the array of addresses, of a ping probe."""
    return tuple(_read_ping_target(item) for item in _items(value, "an address"))


def _read_ping_target(value: object) -> str:
    """Parse an address to ping; a link-local one may name its interface, as in fe80::1%eth0."""
    host, has_interface, interface = need_text(value).partition("%")
    address = read_target(host if has_interface else value)
    if not has_interface:
        return address
    if not is_ipv6_link_local(address):
        refuse(f"needs no interface: {value!r}", hint=f"write {address}")
    return f"{address}%{read_interface(interface)}"


def is_ipv6_link_local(address: str) -> bool:
    return ":" in address and ipaddress.ip_address(address).is_link_local


def read_statuses(value: object) -> tuple[int, ...]:
    found = [value] if isinstance(value, int) else value
    if not isinstance(found, list) or not 1 <= len(found) <= ITEMS_MAX:
        codes = [int(code) for code in re.findall(r"[1-5]\d\d", str(value))]
        hint = f"write {codes[0]}" if len(codes) == 1 else "write each code: [200, 204, 302]"
        refuse(f"needs a status code or an array of them, found {shown(value)}", "", hint)
    for item in found:
        if not isinstance(item, int) or isinstance(item, bool) or not 100 <= item <= 599:
            refuse(
                f"contains an invalid HTTP status code: {shown(item)}",
                "",
                "write for example [200, 204]",
            )
    return tuple(found)


def _items(value: object, what: str) -> list[object]:
    items = [value] if isinstance(value, str) else value
    if not isinstance(items, list):
        refuse(f"needs {what} or an array of them, found {shown(value)}")
    if not 1 <= len(items) <= ITEMS_MAX:
        refuse(f"has {len(items)} entries; there may be 1 to {ITEMS_MAX}")
    return items


def read_percent(value: object) -> float:
    if isinstance(value, int | float) and not isinstance(value, bool):
        share = value * 100 if 0 < value < 1 else value
        refuse(f"has no percent sign: {value}", "0.9 could mean 90 %", f'write "{share:g}%"')
    match = _percent(need_text(value).strip())
    if match is None or not 0 < float(match[1]) <= 100:
        refuse(f"is not a percentage: {value!r}", "", 'write for example "90%"')
    return float(match[1])


def read_load(value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        refuse(f"needs a number, found {shown(value)}", "", "write for example 8.0")
    if not math.isfinite(value) or not 0 < value <= 1_000_000:
        refuse(f"is not a load average: {value}", "", "write for example 8.0")
    return float(value)


def read_unit(value: object) -> str:
    text = need_text(value)
    if not _is_unit(text):
        bare = bool(text) and _is_unit(f"{text}.service") and "." not in text
        hint = f"write {text}.service" if bare else "see `systemctl list-units`"
        refuse(
            f"is not a unit with processes: {text!r}", "it ends in .service, .scope or .slice", hint
        )
    return text


def read_failure_action(value: object) -> FailureAction:
    text = need_text(value)
    if text in _ACTIONS:
        return FailureAction(text)
    match = _priority_penalty(text)
    if match is None or not 1 <= int(match[1]) <= PENALTY_MAX:
        hint = f"choose one of {', '.join(_ACTIONS)}, priority:-N"
        if text.startswith("priority"):
            hint = f"write for example priority:-2; N is 1 to {PENALTY_MAX}"
        refuse(f"is not a known action: {text!r}", "", hint)
    return FailureAction("priority", int(match[1]))


def read_accelerators(value: object) -> tuple[str, ...]:
    if not isinstance(value, list):
        refuse(f"needs an array, found {shown(value)}", "", "write [] for none of them")
    for item in value:
        if item not in ACCELERATORS:
            refuse(f"has {shown(item)} in it", "", f"choose from: {', '.join(ACCELERATORS)}")
    return tuple(name for name in ACCELERATORS if name in value)


def _at_least(least_ms: int, why: str) -> Callable[[int], int]:
    def check(value: int) -> int:
        if value < least_ms:
            refuse(f"is too short: {value}ms", why, f'write "{least_ms}ms" or more')
        return value

    return check


Endpoints = Annotated[HostPort, ValueKind("host:port"), BeforeValidator(read_endpoint)]
Listen = Annotated[HostPort, ValueKind("address:port"), BeforeValidator(read_listen)]
Agent = Annotated[HostPort, ValueKind("address:port"), BeforeValidator(read_agent)]
Url = Annotated[str, ValueKind("URL"), BeforeValidator(read_url)]
Regex = Annotated[str, ValueKind("regular expression"), BeforeValidator(read_regex)]
Sent = Annotated[str, ValueKind("text"), BeforeValidator(read_send)]
Prefixes = Annotated[tuple[str, ...], ValueKind("string or array"), BeforeValidator(read_prefixes)]
Targets = Annotated[tuple[str, ...], ValueKind("address or array"), BeforeValidator(read_addresses)]
Statuses = Annotated[tuple[int, ...], ValueKind("integer or array"), BeforeValidator(read_statuses)]
Percent = Annotated[float, ValueKind("percentage"), BeforeValidator(read_percent)]
Load = Annotated[float, ValueKind("number"), BeforeValidator(read_load)]
Unit = Annotated[str, ValueKind("unit"), BeforeValidator(read_unit)]
OnFail = Annotated[
    FailureAction,
    ValueKind("release | elsewhere | veto | priority:-N | restart | report"),
    BeforeValidator(read_failure_action),
]
Accelerators = Annotated[
    tuple[str, ...], ValueKind("array of accelerators"), BeforeValidator(read_accelerators)
]
Count = Annotated[int, ValueKind("integer 1-100"), Field(ge=1, le=100)]
Every = Annotated[
    int,
    ValueKind("duration"),
    BeforeValidator(read_duration),
    AfterValidator(_at_least(EVERY_MIN_MS, "such a short interval would overload the machine")),
]
Bound = Annotated[
    int,
    ValueKind("duration"),
    BeforeValidator(read_duration),
    AfterValidator(_at_least(BOUND_MIN_MS, "nothing can respond that quickly")),
]

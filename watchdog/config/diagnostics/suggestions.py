"""Suggests what a user most likely meant by a refused value.

Every suggestion is tested with the option first. It is shown only if the option accepts it, so that
following a hint never leads to the next error.
"""

import contextlib
import ipaddress
import json
import pwd
import re
import shlex
import shutil
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path as FilePath
from typing import Any, Final

from pydantic import BaseModel, ValidationError

from watchdog.config.diagnostics import characters
from watchdog.config.errors import OptionProblem, Path
from watchdog.config.options import lookup
from watchdog.config.values import DURATION_MAX_MS, SHELL_SIGNS
from watchdog.timing.duration import format_ms

SHELL: Final = ("/bin/sh", "-c")
PROGRAMS: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
YES: Final = frozenset({"true", "yes", "on", "1", "enabled"})
NO: Final = frozenset({"false", "no", "off", "0", "disabled", "none"})
HIDDEN: Final = ("authkey_file", "send", "params", "fence_params")
"""Options whose values never appear in hints, because they may contain a secret."""
NOT_FLAGS: Final[dict[Path, str]] = {
    ("cluster", "two_node"): (
        'choose what the standby does when the coordinator falls silent: "manual", "fence" (as '
        'with two_node: 1 and STONITH in corosync) or "gateway"; see docs/two-node.md'
    ),
}
"""Hints for options that other programs switch on with `true` or `1`, but that need a choice."""
EXAMPLE: Final = "write for example"
EXAMPLES: Final[dict[str, tuple[object, ...]]] = {
    "name": ("alpha",),
    "agent": ("systemd:app.service",),
    "array of names": (["data"],),
    "address": ("10.0.0.11",),
    "address/prefix": ("10.0.0.100/24",),
    "interface": ("eth0",),
    "path": ("/run/postgresql/postmaster.pid",),
    "device": ("/dev/watchdog",),
    "string": ("postgres",),
    "array of user ids": ([1000],),
    "command": (["/path", "argument"],),
    "command line": ("/path argument",),
    "host:port": ("127.0.0.1:5432",),
    "URL": ("http://127.0.0.1:8008/health",),
    "unit": ("haproxy.service",),
    "string or array": ("/usr/sbin/haproxy",),
    "address or array": ("10.0.0.1",),
    "list of addresses": (["10.0.0.1"],),
    "number": (8.0,),
    "percentage": ("90%", "80%"),
    "duration": ("10s", "200ms"),
    "pair of durations": (["50ms", "150ms"],),
}
"""Example values by type, shown in hints for options without a useful default."""
_part: Final = re.compile(r"\s*(\d{1,9}(?:[.,]\d{1,3})?|[.,]\d{1,3})\s*([a-z]+)").match
_UNITS: Final = {
    **dict.fromkeys(("ms", "msec", "msecs", "millisecond", "milliseconds"), 1),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1_000),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60_000),
    **dict.fromkeys(("h", "hr", "hour", "hours"), 3_600_000),
    **dict.fromkeys(("d", "day", "days"), 86_400_000),
}
_has_host: Final = re.compile(r"[^/]*[.:]").match
_home: Final = re.compile(r"(^|\s)~|\$\{?(HOME|USER|PWD)\b").search


def with_suggestions(
    found: list[OptionProblem], model: type[BaseModel], prefix: Path, raw: object
) -> list[OptionProblem]:
    return [_with_suggestion(problem, model, prefix, raw) for problem in found]


def _with_suggestion(
    problem: OptionProblem, model: type[BaseModel], prefix: Path, raw: object
) -> OptionProblem:
    inside = problem.path[len(prefix) :]
    if not inside or not isinstance(raw, Mapping) or inside[0] not in raw:
        return problem
    key, value, option = inside[0], raw[inside[0]], lookup((*prefix, inside[0]))
    if option is None:
        return problem

    def fits(guess: object) -> bool:
        is_other = guess != value or type(guess) is not type(value)  # 3 differs from 3.0
        return is_other and _is_accepted(model, raw, key, guess)

    if option.path in NOT_FLAGS:  # the usual example, the default, would switch the feature off
        problem = replace(problem, hint=NOT_FLAGS[option.path])
        if str(value).lower() in YES:
            return problem
    if key not in HIDDEN:
        if both := list(filter(fits, _with_units(option.kind, value))):
            return replace(problem, hint=f"write {' or '.join(map(written, both))}")
        for guess in filter(fits, guesses(option.kind, value)):
            odd = characters.first_odd(value, str(guess)) if isinstance(value, str) else None
            why = f"it has {odd.what}" if odd else problem.why
            return replace(problem, why=why, hint=f"write {written(guess)}")
    if problem.hint and not problem.hint.startswith(EXAMPLE):
        return problem
    examples = (json.loads(option.default or "0"), *EXAMPLES.get(option.kind, ()))
    example = next((value for value in examples if value and fits(value)), None)
    return replace(problem, hint=f"{EXAMPLE} {written(example)}") if example else problem


def _is_accepted(model: type[BaseModel], raw: Mapping[str, Any], key: str, guess: object) -> bool:
    try:
        model.model_validate({**raw, key: guess})
    except ValidationError as error:
        return all(item["loc"][:1] != (key,) for item in error.errors(include_url=False))
    return True


def written(value: object) -> str:
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(written, value))}]"
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")


def guesses(kind: str, value: object) -> Iterator[object]:
    """Yield corrections, most likely first, for a rejected value of an option of type `kind`."""
    if isinstance(value, list) and len(value) == 1 and not isinstance(value[0], list):
        yield value[0]
        yield from guesses(kind, value[0])
    if isinstance(value, str) and "," in value and "array" in kind:
        yield from _of_several(kind, [part.strip() for part in value.split(",")])
    if isinstance(value, list):
        yield from _of_several(kind, value)
    elif isinstance(value, str | int | float):
        found = list(_of_one(kind, value))
        yield from found
        if "array" in kind:
            yield from ([guess] for guess in (value, *found))


def _of_several(kind: str, value: list[object]) -> Iterator[object]:
    if kind != "command":
        inner = "duration" if kind.startswith("pair") else kind.removeprefix("array of ")
        yield [next(_of_one(inner, item), item) for item in value]
    elif value and all(isinstance(word, str) for word in value):
        yield from _program([characters.plain(str(word)) for word in value])


def _of_one(kind: str, value: object) -> Iterator[object]:
    if not isinstance(value, str | int | float):
        return
    text = str(value).lower() if isinstance(value, bool) else str(value)
    text = characters.plain(text).strip()
    while len(text) > 1 and text[0] == text[-1] and text[0] in "\"'`":
        text = text[1:-1].strip()
    if make := _BY_KIND.get(kind.split(maxsplit=1)[0]):
        yield from make(text)
    if " | " in kind:
        yield from _choice(text, kind.split(" | "))
    if not isinstance(value, bool):
        yield text
        yield text.lower()


def _with_units(kind: str, value: object) -> tuple[str, ...]:
    text = "" if isinstance(value, bool) else str(value).strip()
    is_number = re.fullmatch(r"\d+(\.\d+)?", text) is not None
    return (f"{text}ms", f"{text}s") if kind == "duration" and is_number else ()


def _choice(text: str, choices: list[str]) -> Iterator[str]:
    if text.lower() in YES | NO:
        is_no = text.lower() in NO
        known = [choice for choice in choices if (choice in NO) == is_no]
        if len(known) == 1:
            yield known[0]


def _number(text: str) -> Iterator[float]:
    with contextlib.suppress(ValueError):
        number = float(text.replace(",", ".").replace("_", ""))
        yield int(number) if number.is_integer() else number


def _percent(text: str) -> Iterator[str]:
    has_sign = text.endswith("%")
    for number in _number(text.removesuffix("%").strip()):
        share = number if has_sign or number >= 1 else number * 100
        yield f"{share:.4g}%"


def _duration(text: str) -> Iterator[str]:
    rest, ms = text.lower(), 0.0
    while rest.strip():
        match = _part(rest)
        if match is None or match[2] not in _UNITS:
            return
        ms += float(match[1].replace(",", ".")) * _UNITS[match[2]]
        rest = rest[match.end() :]
    if ms == int(ms) <= DURATION_MAX_MS:
        yield format_ms(int(ms))


def _address(text: str) -> Iterator[str]:
    """Yield the address stripped of prefix length, port, brackets and leading zeros."""
    if "://" in text:
        text = _authority(text)
    word = _without_zeros(text.split(maxsplit=1)[0]) if text and "%" not in text else ""
    with contextlib.suppress(ValueError):
        interface = ipaddress.ip_interface(word)
        if interface.network.num_addresses == 1 or interface.ip != interface.network[0]:
            yield str(interface.ip)
    host = word.rpartition(":")[0] if word.count(":") == 1 or "]:" in word else word
    yield host.strip("[]")


def _vip(text: str) -> Iterator[str]:
    text = re.sub(r"\s*/\s*", "/", text.replace("[", "").replace("]", ""))
    words = [_without_zeros(word) for word in re.split(r"[\s@,]+|netmask", text) if word]
    if sum("/" in word for word in words) > 1:
        return  # several addresses: each needs its own table
    for word in words[:1]:
        yield word
        yield from (f"{word}/{mask}" for mask in words[1:2] if "/" not in word)


def _authority(url: str) -> str:
    """Return the `host:port` part of a URL. Unlike `urlsplit`, accept unbalanced brackets."""
    return re.split("[/?#]", url.partition("://")[2])[0]


def _without_zeros(text: str) -> str:
    return re.sub(r"(?<![\w.:])0+(?=\d+\.)|(?<=\.)0+(?=\d)", "", text)


def _endpoint(text: str) -> Iterator[str]:
    host, _, port = text.rpartition(":")
    if "://" in text:
        yield _authority(text)
    elif host.count(":") > 1 and "[" not in host:
        yield f"[{host}]:{port}"
    elif port.isdigit() and host in {"", "*"}:
        yield f"127.0.0.1:{port}"
    elif len(words := text.split()) == 2:
        yield ":".join(words)


def _listen(text: str) -> Iterator[str]:
    host, _, port = text.rpartition(":")
    if port.isdigit() and host in {"", "*"}:
        yield f"{'0.0.0.0' if ':' in text else '127.0.0.1'}:{port}"  # noqa: S104 words for a person
    elif host == "localhost":
        yield f"127.0.0.1:{port}"
    yield from _endpoint(text)


def _url(text: str) -> Iterator[str]:
    """Yield corrections of a URL (escaped spaces, added scheme); none if it may hold a password."""
    if "@" in text:
        return
    yield text.replace(" ", "%20")
    if _has_host(text) and "://" not in text:
        yield f"http://{text}"


def _command(text: str) -> Iterator[list[str]]:
    if text.startswith("/") and FilePath(text).is_file():
        yield [text]
    if SHELL_SIGNS.difference("'\"\\~").intersection(text):
        if not _home(text):
            yield [*SHELL, text]
        return
    with contextlib.suppress(ValueError):  # a quote that is not closed
        yield from _program(shlex.split(text))


def _program(words: list[str]) -> Iterator[list[str]]:
    """Yield the command with its program's full path, unless it refers to a home directory."""
    if words and not _home(" ".join(words)):
        program = words[0] if "/" in words[0] else shutil.which(words[0], path=PROGRAMS)
        if program:
            yield [program, *words[1:]]


def _user(text: str) -> Iterator[int]:
    with contextlib.suppress(KeyError, ValueError):
        yield pwd.getpwnam(text).pw_uid


_BY_KIND: Final[dict[str, Callable[[str], Iterator[object]]]] = {
    "integer": _number,
    "number": _number,
    "percentage": _percent,
    "duration": _duration,
    "address": _address,
    "address/prefix": _vip,
    "address:port": _listen,
    "host:port": _endpoint,
    "command": _command,
    "user": _user,
    "array": _user,
    "URL": _url,
    "interface": lambda text: iter([text.partition(":")[0]]),
}

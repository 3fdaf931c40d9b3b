"""Applies hints automatically, so that tests find hints that make things worse."""

import copy
import re
import tomllib

from watchdog.config import rules
from watchdog.config.errors import OptionProblem
from watchdog.config.partial import validate_tables

_SAID = re.compile(r"(?:write|add)(?: for example| path and arguments apart:| it in quotes:)? (.+)")
_OPTION = re.compile(r"([a-z_]+) = (.+)")
MISSING = object()


def problems(data: dict) -> list[OptionProblem]:
    """Return all errors of the tables."""
    made = validate_tables(data)
    return [*made.errors, *rules.errors(made)]


def followed(data: dict, problem: OptionProblem) -> list[dict]:
    """Return the tables after each change that a hint offers; [] if it offers none."""
    said = _SAID.search(problem.hint)
    found, rest = [], said[1] if said else ""
    while rest:
        option = _OPTION.match(rest)
        key, rest = (option[1], option[2]) if option else ("", rest)
        value, rest = _value(rest)
        if value is MISSING:
            break
        path = (*problem.path[:-1], key) if key else problem.path
        if rest.startswith(" and ") or (found and found[-1][1]):
            data = _with(data, path, value)  # several options of one hint are changed together
        found.append((_with(data, path, value), rest.startswith(" and ")))
        rest = re.sub(r"^,? ?(or |and )?", "", rest)
    return [changed for changed, has_more in found if not has_more]


def _value(text: str) -> tuple[object, str]:
    """Parse the TOML value at the beginning of `text`. Return it and the rest."""
    ends = [len(text), *(match.start() for match in re.finditer(r"[ ,;]", text))]
    for end in sorted(ends, reverse=True):
        try:
            return tomllib.loads(f"x = {text[:end]}")["x"], text[end:]
        except tomllib.TOMLDecodeError:
            continue
    word = re.match(r"[^\s,;]+", text)
    if word and re.search(r"[\d./]", word[0]):
        return word[0], text[word.end() :]
    return MISSING, ""


def _with(data: dict, path: tuple[str, ...], value: object) -> dict:
    changed = copy.deepcopy(data)
    table = changed
    if path[-1].isdigit():
        path = path[:-1]  # for an item of an array, the hint is about the whole array
    for part in path[:-1]:
        name, _, place = part.partition("[")
        table = table.setdefault(name, {})
        table = table[int(place.rstrip("]")) - 1] if place else table
    table[path[-1]] = value
    return changed

"""Parses and validates one `[check.NAME]` table.

A key is an option of the check, a timing option of a probe, or an option of one kind of probe. The
probe's kind is read first, so that an error about a misplaced key can name the kind that accepts
it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, TypeVar

from pydantic import BaseModel, ValidationError

from watchdog.config.checks.schema import (
    KIND_KEYS,
    KINDS,
    PROBES_MAX,
    PROCESS_KEYS,
    CheckConfig,
    CheckOptions,
    ProbeConfig,
    ProbeKind,
    ProbeTimingOptions,
)
from watchdog.config.diagnostics.suggestions import with_suggestions
from watchdog.config.diagnostics.translate import problems, unknown, wrong_type
from watchdog.config.errors import OptionProblem, Path, dotted
from watchdog.config.options import did_you_mean

Model = TypeVar("Model", bound=BaseModel)

_CHECK_KEYS = frozenset(CheckOptions.model_fields)
_TIMING_KEYS = frozenset(ProbeTimingOptions.model_fields)
_WHY_ONE = "each probe has its own timing, so each needs its own table"
_EXAMPLE = 'write for example process = "/usr/sbin/haproxy" or tcp = "127.0.0.1:80"'


@dataclass
class _CheckParser:
    errors: list[OptionProblem] = field(default_factory=list)

    def validated(self, model: type[Model], path: Path, value: object) -> Model | None:
        """Return the validated model; None if it has errors, which are recorded."""
        try:
            return model.model_validate(value)
        except ValidationError as error:
            self.errors += with_suggestions(problems(error, path), model, path, value)
            return None

    def report(self, path: Path, what: str, why: str = "", hint: str = "") -> None:
        self.errors.append(OptionProblem(path, what, why, hint))


def read_check(name: str, raw: Mapping[str, Any]) -> tuple[CheckConfig | None, list[OptionProblem]]:
    """Read `[check.NAME]` with its probes. The check is None if there are errors."""
    parser, path = _CheckParser(), ("check", name)
    own = {key: value for key, value in raw.items() if key in _CHECK_KEYS}
    options = parser.validated(CheckOptions, path, own)
    rest = {key: value for key, value in raw.items() if key not in _CHECK_KEYS}
    several = rest.pop("probe", None)
    if several is None:
        probes = [_inline(parser, path, rest)]
    else:
        probes = _tables(parser, path, several)
        _refuse_mixture(parser, path, rest)
    if options is None or parser.errors:
        return None, parser.errors
    return CheckConfig(options, tuple(probe for probe in probes if probe is not None)), []


def _inline(parser: _CheckParser, path: Path, raw: Mapping[str, Any]) -> ProbeConfig | None:
    keys = [key for key in raw if key in KIND_KEYS]
    kinds = list(dict.fromkeys(KIND_KEYS[key] for key in keys))
    if len(kinds) == 1:
        return _probe(parser, path, kinds[0], raw)
    if kinds:
        name = dotted(path)
        shown = " and ".join(f"`{key}`" for key in keys)
        hint = f'write a [[{name}.probe]] with kind = "..." for each of them'
        parser.report((*path, keys[1]), f"[{name}] has {shown} together", _WHY_ONE, hint)
    _report_without_kind(parser, path, raw, is_reported=bool(kinds))
    return None


def _report_without_kind(
    parser: _CheckParser, path: Path, raw: Mapping[str, Any], *, is_reported: bool
) -> None:
    parser.validated(
        ProbeTimingOptions, path, {key: value for key, value in raw.items() if key in _TIMING_KEYS}
    )
    for key in raw:
        if key not in _TIMING_KEYS and not _kinds_with(key):
            parser.errors.append(unknown((*path, key)))
    if not is_reported:
        what = f"[{dotted(path)}] has no probe"
        parser.report(path, what, "a check without a probe would always be UP", _EXAMPLE)


def _tables(parser: _CheckParser, path: Path, several: object) -> list[ProbeConfig | None]:
    name = dotted(path)
    if isinstance(several, dict):
        hint = f"write it with two brackets: [[{name}.probe]]"
        parser.report((*path, "probe"), f"[{name}.probe] is one table, not an array", "", hint)
        return []
    if not isinstance(several, list):
        parser.errors.append(wrong_type((*path, "probe"), "an array of tables", several))
        return []
    if not 1 <= len(several) <= PROBES_MAX:
        what = f"[{name}] has {len(several)} probes; there may be 1 to {PROBES_MAX}"
        parser.report((*path, "probe"), what, "each probe uses resources of its own")
    found = []
    for place, raw in enumerate(several[:PROBES_MAX], 1):
        inside = (*path, f"probe[{place}]")
        if isinstance(raw, dict):
            found.append(_with_kind(parser, inside, raw))
        else:
            parser.errors.append(wrong_type(inside, "a table", raw))
    return found


def _with_kind(parser: _CheckParser, path: Path, raw: Mapping[str, Any]) -> ProbeConfig | None:
    rest = dict(raw)
    if "kind" not in rest:
        known = [KIND_KEYS[key] for key in rest if key in KIND_KEYS]
        hint = f'add kind = "{known[0] if known else "tcp"}"'
        what = f"`{dotted(path)}.kind` is missing"
        parser.report(path, what, "it selects the type of the probe", hint)
        _report_without_kind(parser, path, rest, is_reported=True)
        return None
    kind = parser.validated(ProbeKind, path, {"kind": rest.pop("kind")})
    if kind is None:
        _report_without_kind(parser, path, rest, is_reported=True)
        return None
    return _probe(parser, path, kind.kind, rest)


def _probe(
    parser: _CheckParser, path: Path, kind: str, raw: Mapping[str, Any]
) -> ProbeConfig | None:
    before = len(parser.errors)
    known = KINDS[kind].model_fields
    timing_options = parser.validated(
        ProbeTimingOptions, path, {k: v for k, v in raw.items() if k in _TIMING_KEYS}
    )
    options = parser.validated(KINDS[kind], path, {k: v for k, v in raw.items() if k in known})
    for key in raw:
        if key not in _TIMING_KEYS and key not in known:
            parser.errors.append(_foreign_key(path, kind, key))
    if kind == "process" and not any(key in raw for key in PROCESS_KEYS):
        hint = f"add one of {', '.join(PROCESS_KEYS)}; a process must match all that are set"
        parser.report(path, f"[{dotted(path)}] does not specify a process", "", hint)
    if timing_options is None or options is None or len(parser.errors) > before:
        return None
    return ProbeConfig(kind, timing_options, options, path)


def _foreign_key(path: Path, kind: str, key: str) -> OptionProblem:
    owners = _kinds_with(key)
    known = [*KINDS[kind].model_fields, *_TIMING_KEYS]
    if not owners or (key in _CHECK_KEYS and len(path) > 2):
        return unknown((*path, key))
    what = f"`{key}` does not belong to the {kind} probe of [{dotted(path)}]"
    why = f"it belongs to {', '.join(owners)} probes"
    hint = did_you_mean(key, known) or f"{kind} probes have: {', '.join(KINDS[kind].model_fields)}"
    return OptionProblem((*path, key), what, why, hint)


def _kinds_with(key: str) -> list[str]:
    return [kind for kind, model in KINDS.items() if key in model.model_fields]


def _refuse_mixture(parser: _CheckParser, path: Path, rest: Mapping[str, Any]) -> None:
    name = dotted(path)
    for key in rest:
        if key in _TIMING_KEYS or _kinds_with(key):
            what = f"`{key}` is set in [{name}] itself, which has [[{name}.probe]] tables"
            why = "a check has one probe inline, or several in tables of their own"
            parser.report((*path, key), what, why, f"move it into one of [[{name}.probe]]")
        else:
            parser.errors.append(unknown((*path, key)))

"""Decodes the validated configuration (the plan) from JSON into annotated dataclasses.

A field is read from the key of the same name, or from its `PlanKey`. Unknown keys are ignored, and
a missing or null key gives the field's default. Processes of different versions can therefore share
a plan after a package upgrade. Values are not validated again.

A field annotated with `PlainOption` also declares an option of the configuration file
(CONTRIBUTING.md, "Adding an option"). Its value is stored under its dotted name in the top-level
`options` object. Version 0.2.0 ignores that object, whereas it rejects new keys in some tables.
"""
# ruff: noqa: ANN401

import dataclasses
from collections.abc import Callable, Mapping
from functools import cache
from types import UnionType
from typing import Annotated, Any, Final, NamedTuple, TypeVar, Union, cast, get_args, get_origin

T = TypeVar("T")

LIVE: Final = "live"
"""Annotates an option that a reload applies. Other options need a restart."""
LOCAL: Final = "local"
"""Annotates an option that may differ between nodes, so the configuration digests omit it."""
INLINE: Final = "inline"
"""Annotates an option that is stored in the JSON object of its table instead of in `options`,
because version 0.2.0 expects it there."""


class PlanKey(NamedTuple):
    """Annotates a dataclass field with its dotted JSON path; "" selects the enclosing object."""

    path: str
    convert: Callable[[Any], object] | None = None


class PlainOption(NamedTuple):
    """An option whose value goes unchanged from the configuration file to this field."""

    kind: str | range = ""
    """The allowed integer range, or a type name such as "duration". Unused for bool and Literal."""
    key: str = ""
    """The key in the configuration file; by default the field's name without `_ms`."""


class PlanField(NamedTuple):
    name: str
    type: Any
    default: Any
    annotations: tuple[object, ...]
    source: PlanKey
    option: PlainOption | None

    @property
    def is_in_options(self) -> bool:
        return self.option is not None and INLINE not in self.annotations


def fields_of(cls: Any) -> tuple[PlanField, ...]:
    """Describe the fields of a dataclass, or of an instance of one."""
    return _fields_of_class(cls if isinstance(cls, type) else type(cls))


@cache
def _fields_of_class(cls: Any) -> tuple[PlanField, ...]:
    return tuple(map(_plan_field, dataclasses.fields(cls)))


def _plan_field(field: dataclasses.Field[Any]) -> PlanField:
    kind, *extra = get_args(field.type) if get_origin(field.type) is Annotated else [field.type]
    source = next((item for item in extra if isinstance(item, PlanKey)), PlanKey(field.name))
    option = next((item for item in extra if isinstance(item, PlainOption)), None)
    option = option and option._replace(key=option.key or field.name.removesuffix("_ms"))
    factory = field.default_factory
    default = field.default if factory is dataclasses.MISSING else factory()
    return PlanField(field.name, kind, default, tuple(extra), source, option)


def encode(table: Any) -> dict[str, Any]:
    """Return a flat dataclass as a JSON object, omitting the fields stored under `options`."""
    return {f.name: getattr(table, f.name) for f in fields_of(table) if not f.is_in_options}


def decode(cls: type[T], table: Mapping[str, Any], options: Mapping[str, Any]) -> T:
    """Build the dataclass `cls` from its JSON object. Raises KeyError if a key is missing."""
    values = {}
    for field in fields_of(cls):
        value: Any = table
        if field.option and field.is_in_options:
            value = options.get(f"{cast('Any', cls).TABLE.format_map(table)}.{field.option.key}")
        elif field.source.path:
            for key in field.source.path.split("."):
                value = (
                    value[key] if field.default is dataclasses.MISSING else (value or {}).get(key)
                )
        if value is not None or field.default is dataclasses.MISSING:
            convert = field.source.convert
            values[field.name] = convert(value) if convert else _value(field.type, value, options)
    return cls(**values)


def _value(kind: Any, value: Any, options: Mapping[str, Any]) -> Any:
    if value is None:
        return None
    if get_origin(kind) in (Union, UnionType):
        kind = get_args(kind)[0]  # X | None
    if get_origin(kind) is tuple:
        return tuple(_value(get_args(kind)[0], item, options) for item in value)
    if hasattr(kind, "__dataclass_fields__"):
        return decode(kind, value, options)
    if hasattr(kind, "_fields"):
        if isinstance(value, dict):
            value = map((kind._field_defaults | value).__getitem__, kind._fields)
        return kind(*value)
    return bytes.fromhex(value) if kind is bytes else value

"""All lists of kinds are complete, and no key has two meanings."""

from typing import get_args

from watchdog.config.check_schema import (
    DEFAULT_TIMINGS,
    KIND_KEYS,
    KINDS,
    CheckOptions,
    ProbeKind,
    ProbeTimingOptions,
)


def test_every_kind_can_be_named_and_has_default_timing() -> None:
    """Otherwise only the first user of a new kind would notice that a list lacks it."""
    assert set(KINDS) == set(DEFAULT_TIMINGS) == set(KIND_KEYS.values())
    assert set(get_args(ProbeKind.model_fields["kind"].annotation)) == set(KINDS)
    assert all(timing.timeout <= timing.every for timing in DEFAULT_TIMINGS.values())


def test_kind_of_an_inline_probe_follows_from_exactly_one_key() -> None:
    for kind, model in KINDS.items():
        assert kind in model.model_fields
        assert [KIND_KEYS[key] for key in model.model_fields if key in KIND_KEYS] == [kind] * (
            4 if kind == "process" else 1
        )


def test_the_keys_of_checks_timing_and_probe_kinds_are_disjoint() -> None:
    """In an inline probe the keys of all three are in one table."""
    own, timing_options = set(CheckOptions.model_fields), set(ProbeTimingOptions.model_fields)
    kinds = {key for model in KINDS.values() for key in model.model_fields}
    assert not own & timing_options
    assert not (own | timing_options | {"probe", "kind"}) & kinds

"""The table of messages is complete and without duplicates."""

from dataclasses import fields as dataclass_fields
from typing import cast, get_args

import pytest

from watchdog.core.messages import Message, Transfer
from watchdog.wire import codec
from watchdog.wire.codec import LAYOUTS, REQUIRED
from watchdog.wire.fields import NAME
from watchdog.wire.fields import TENURE as TENURE_KIND


def test_every_message_has_one_layout_and_one_number() -> None:
    """The core could otherwise create a message that cannot be sent."""
    assert {layout.make for layout in LAYOUTS} == set(get_args(Message))
    assert [layout.number for layout in LAYOUTS] == list(range(1, len(LAYOUTS) + 1))


def test_keys_are_the_attributes_of_the_message_in_order() -> None:
    """The codec creates the message from the values in this order."""
    for layout in LAYOUTS:
        names = [field.name for field in dataclass_fields(cast("type[Message]", layout.make))]
        assert [key for key, _, _ in layout.fields] == names
        assert [key for key, _, _ in layout.readers] == names


def test_only_fields_with_a_default_may_be_missing() -> None:
    """The defaults are those of the class."""
    optional = {
        (layout.name, key): default
        for layout in LAYOUTS
        for key, _, default in layout.fields
        if default is not REQUIRED
    }
    assert optional == {
        ("Hello", "verdicts"): (),
        ("Hello", "alarms"): (),
        ("Hello", "config_digests"): (),
        ("Hello", "unfit"): "",
        ("Hello", "unfit_code"): "",
        ("Release", "reason_code"): "",
        ("Hello", "vetoed"): False,
        ("Hello", "unwatched"): False,
        ("Hello", "vips_down"): 0,
        ("Hello", "claimants"): (),
        ("Hello", "foreign"): (),
        ("Hello", "work"): None,
        ("Hello", "commands"): None,
        ("Hello", "runner_note"): (),
        ("Hello", "findings"): None,
        ("Hello", "unreachable"): (),
        ("Hello", "stop_ms"): 0,
        ("Hello", "stopping"): False,
        ("Hello", "restarting"): False,
        ("Hello", "may_exit"): (),
        ("Hello", "standby_gap_ms"): 0,
        ("Hello", "facts"): (),
        ("Hello", "two_node"): "",
        ("Hello", "two_node_stored"): False,
        ("Hello", "deciding"): False,
        ("Grant", "two_node"): "",
        ("Hello", "hook_runs"): False,
        ("Hello", "left_out"): (),
        ("Hello", "history"): False,
        ("Hello", "rotates"): False,
        ("Hello", "note"): "",
        ("Hello", "sets_checks"): False,
        ("Hello", "tickles"): False,
        ("Hello", "superseded"): False,
        ("Hello", "successor_gone"): False,
        ("CheckReply", "left_ms"): None,
        ("Hello", "successor"): None,
        ("Hello", "stored_for"): None,
        ("Hello", "heir"): False,
        ("Hello", "note_rest"): (),
        ("Hello", "address"): "",
        ("Hello", "membership"): None,
        ("Grant", "stored"): None,
        ("Vote", "transfer"): None,
        ("Release", "was_on"): False,
        ("Release", "reason"): "",
        ("Release", "prepared"): 0,
        ("TickleRequest", "remaining"): None,
        ("HistoryRequest", "moves"): False,
        ("HistoryReply", "fault"): "",
    }


def test_a_layout_that_differs_from_its_class_stops_the_import() -> None:
    """So a new field of a message cannot be forgotten in its layout."""
    with pytest.raises(AssertionError, match="Transfer"):
        codec._layout(99, Transfer, tenure=TENURE_KIND, more=NAME)

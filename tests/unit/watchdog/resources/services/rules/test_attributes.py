"""Replication of node attributes and cluster properties."""

import json

import pytest

from watchdog.resources.services.rules.attributes import (
    SIZES_MAX,
    AttributeStore,
    AttributeValue,
    decode_attributes,
    parse_score,
)

NODES = ("a", "b", "c")


def stores() -> list[AttributeStore]:
    found = [AttributeStore(name) for name in NODES]
    exchange(*found)
    return found


def exchange(*found: AttributeStore | None) -> None:
    """Let the stores of a, b and c exchange payloads. None stands for an unreachable node."""
    linked = {name: store for name, store in zip(NODES, found, strict=True) if store}
    for _ in range(2):
        sent = {x: decode_attributes(json.loads(json.dumps(y.sent))) for x, y in linked.items()}
        for name, store in linked.items():
            store.merge({other: sent[other] for other in sent if other != name}, NODES)


@pytest.mark.parametrize("key", ["reboot:a:x", "reboot:b:x", "forever:b:x", "forever::x"])
def test_a_write_and_a_deletion_reach_all_nodes(key) -> None:
    a, b, c = stores()
    assert not a.write(key, "1", 0, 50)
    exchange(a, b, c)
    assert a.visible == b.visible == c.visible == {key: "1"}
    assert not c.write(key, "", 0, 10)  # its clock is behind
    exchange(a, b, c)
    assert a.visible == b.visible == c.visible == {}


def test_a_write_for_another_node_is_visible_at_once_and_is_sent_until_adopted() -> None:
    a, b, c = stores()
    a.write("reboot:b:x", "1", 0, 1)
    c.merge({"a": a.sent, "b": b.sent}, NODES)
    assert c.visible == {"reboot:b:x": "1"}
    exchange(a, b, c)
    assert (list(a.sent), list(b.sent)) == ([], ["reboot:b:x"])


def test_only_permanent_attributes_outlast_their_node() -> None:
    a, b, c = stores()
    a.write("reboot:a:x", "1", 0, 1)
    a.write("forever:a:x", "2", 0, 1)
    exchange(a, b, c)
    b.merge({"a": None, "c": c.sent}, NODES)
    assert "reboot:a:x" in b.visible, "only its runner restarts"
    exchange(None, b, c)
    assert b.visible == {"forever:a:x": "2"}
    rebooted = AttributeStore("a", a.permanent)
    assert rebooted.visible == {"forever:a:x": "2"}
    exchange(rebooted, b, c)
    assert rebooted.visible == b.visible == {"forever:a:x": "2"}


@pytest.mark.parametrize(
    ("of_a", "of_b", "winner"),
    [((0, 5), (0, 6), "b"), ((0, 6), (0, 5), "a"), ((0, 5), (0, 5), "b"), ((2, 1), (1, 9), "a")],
)
def test_conflicts_are_decided_by_epoch_time_and_value(of_a, of_b, winner) -> None:
    a, b, c = stores()
    a.write("forever::x", "a", *of_a)
    b.write("forever::x", "b", *of_b)
    exchange(a, b, c)
    assert a.visible == b.visible == c.visible == {"forever::x": winner}


def test_repeating_a_value_counts_only_while_a_node_is_unreachable() -> None:
    a, b, c = stores()
    a.write("forever::primary", "a", 1, 1)
    before = dict(a.sent)
    a.write("forever::primary", "a", 1, 2)
    assert a.sent == before
    b.write("forever::primary", "b", 2, 3)
    exchange(a, None, c)
    a.write("forever::primary", "a", 3, 4)
    exchange(a, b, c)
    assert b.visible == {"forever::primary": "a"}


def test_the_space_is_limited_and_deletions_free_it() -> None:
    a, *_ = stores()
    refused = [a.write(f"forever::x{n}", "v" * 200, 0, n) for n in range(20)]
    assert (refused[0], refused[-1][:16]) == ("", "no space is left")
    assert len(json.dumps(a.sent)) <= SIZES_MAX["forever"]
    for n in range(100):
        assert not a.write(next(iter(a.visible)), "", 0, 100 + n)
        assert not a.write(f"forever::y{n}", "v" * 200, 0, 100 + n)


def test_the_attributes_of_a_removed_node_are_dropped() -> None:
    a, b, _ = stores()
    b.write("forever:c:x", "1", 0, 1)
    a.merge({"b": b.sent}, NODES)
    a.merge({"b": b.sent}, ("a", "b"))
    assert not a.sent


@pytest.mark.parametrize(
    ("key", "row"),
    [
        *((key, [0, 1, "v"]) for key in ("reboot:a:../x", "reboot:..:x", "reboot::x", "x:a:x")),
        *((key, [0, 1, "v"]) for key in ("reboot:a:x\n", "reboot:a:", "reboot:a:" + "x" * 129)),
        *(("reboot:a:x", [0, 1, f"a{sign}"]) for sign in "\"'`$\\;*\n\N{DOG}"),
        *(("reboot:a:x", row) for row in ([0, 1, "v" * 257], [0, 2**60, "v"], [0, 1], "abc", 1)),
    ],
)
def test_an_invalid_attribute_of_a_peer_is_ignored(key, row) -> None:
    """Names become file names, and agents pass values to `eval`."""
    found = decode_attributes({key: row, "forever::ok": [0, 1, "10.0.0.1|log.1|4"]})
    assert found == {"forever::ok": AttributeValue(0, 1, "10.0.0.1|log.1|4")}


def test_scores_are_read_as_in_pacemaker() -> None:
    texts = "", "5", "-1", "INFINITY", "+INFINITY", "-INFINITY", "99999999", "high"
    assert list(map(parse_score, texts)) == [None, 5, -1, 10**6, 10**6, -(10**6), 10**6, 0]

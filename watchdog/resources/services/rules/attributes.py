"""Replicates the node attributes and cluster properties that OCF agents write.

An attribute's key is LIFETIME:NODE:NAME; a cluster property has no NODE. Of two values, the one
with the greater (epoch, time, text) wins. A write always outranks the value that its node knew.

Every node sends and stores all attributes with the lifetime `forever`. An attribute with the
lifetime `reboot` belongs to its node, and is visible only while that node is reachable. Another
node that writes it sends the value until the owner has adopted it.
"""

import re
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

SIZES_MAX: Final = {"reboot": 4096, "forever": 2048}
"""The space for the attributes that one node sends, by lifetime; see `_size`."""
ENTRY_OVERHEAD: Final = 40
STAMP_LIMIT: Final = 2**53
INFINITY: Final = 1_000_000
"""The greatest score, as in Pacemaker."""
_is_key: Final = re.compile(
    r"(reboot:(?!:)|forever:)([a-z0-9][a-z0-9_.-]{0,62})?:[A-Za-z0-9_.:#@+-]{1,128}"
).fullmatch
_is_value: Final = re.compile(r"[A-Za-z0-9 _.,:/@+=|()%#~^-]{0,256}").fullmatch
"""Agents put values into `eval` and SQL strings, so quotes, `$`, `;` and wildcards are excluded."""
_number: Final = re.compile(r"[+-]?(\d+|INFINITY)").match


class AttributeValue(NamedTuple):
    epoch: int = 0
    """The greatest epoch in which a coordinator has written the attribute."""
    stamp: int = 0
    text: str = ""
    """Empty if the attribute was deleted."""


Attributes = Mapping[str, AttributeValue]


def transient_key(node: str, name: str) -> str:
    """Return the key of a node's attribute with the lifetime `reboot`."""
    return f"reboot:{node}:{name}"


def decode_attributes(found: object) -> dict[str, AttributeValue]:
    """Return the valid attributes in the decoded JSON of a peer or a file, ignoring the others."""
    return {
        key: AttributeValue(*row[:3])
        for key, row in (found.items() if isinstance(found, dict) else ())
        if isinstance(row, list)
        and [type(item) for item in row[:3]] == [int, int, str]
        and all(0 <= number < STAMP_LIMIT for number in row[:2])
        and _is_key(key)
        and _is_value(row[2])
    }


def parse_score(text: str) -> int | None:
    """Convert a score as Pacemaker does: text that is not a number is 0. None for ""."""
    if (found := _number(text)) is None:
        return 0 if text else None
    return max(-INFINITY, min(INFINITY, int(found[0].replace("INFINITY", str(INFINITY)))))


class AttributeStore:
    """The attributes that node `me` knows. `kept` are those that it had before a restart."""

    def __init__(self, me: str, *kept: Attributes) -> None:
        self._me = me
        self._members: Collection[str] = (me,)
        self._peers: dict[str, Attributes] = {}
        self.sent: dict[str, AttributeValue] = {}
        """The attributes for this node's payload."""
        for attributes in kept:
            self._adopt(attributes)

    @property
    def permanent(self) -> dict[str, AttributeValue]:
        """The attributes that must survive a reboot."""
        return {key: value for key, value in self.sent.items() if key.startswith("forever:")}

    @property
    def visible(self) -> dict[str, str]:
        """The values that agents on this node can read, by key."""
        found = dict(self.sent)
        for attributes in self._peers.values():
            for key, value in attributes.items():
                if _owner(key) in self._peers:
                    found[key] = max(value, found.get(key, value))
        return {key: value.text for key, value in found.items() if value.text}

    def room(self, lifetime: str) -> int:
        """Return the space that is left for attributes with this lifetime."""
        used = (_size(k, x) for k, x in self.sent.items() if x.text and k.startswith(lifetime))
        return SIZES_MAX[lifetime] - sum(used)

    def merge(self, peers: Mapping[str, Attributes | None], members: Collection[str]) -> None:
        """Apply what the reachable `peers` send. One whose runner is silent (None) is unchanged."""
        self._members = members
        self._peers = {
            name: self._peers.get(name, {}) if sent is None else sent
            for name, sent in peers.items()
        }
        for attributes in self._peers.values():
            self._adopt({key: x for key, x in attributes.items() if self._is_of_member(key)})
        self.sent = {key: value for key, value in self.sent.items() if self._must_send(key, value)}

    def write(self, key: str, text: str, epoch: int, wall_ms: int) -> str:
        """Set an attribute, or delete it if `text` is empty. Return why that is refused, or ""."""
        if not (_is_key(key) and _is_value(text) and self._is_of_member(key)):
            return "its node, name or value is invalid"
        known = max(x.get(key, AttributeValue()) for x in (self.sent, *self._peers.values()))
        is_complete = all(name == self._me or name in self._peers for name in self._members)
        if known.text == text and (_owner(key) or is_complete):
            return ""  # otherwise an unreachable node may have a value that this write must replace
        stamp = min(max(wall_ms, known.stamp + 1), STAMP_LIMIT - 1)
        if self._put(key, AttributeValue(max(epoch, known.epoch), stamp, text)) or not text:
            return ""
        return "no space is left; delete other attributes with this lifetime"

    def _is_of_member(self, key: str) -> bool:
        node = key.split(":")[1]
        return node in ("", self._me) or node in self._members

    def _must_send(self, key: str, value: AttributeValue) -> bool:
        if (owner := _owner(key)) in ("", self._me):
            return self._is_of_member(key)
        return owner in self._peers and self._peers[owner].get(key, AttributeValue()) < value

    def _adopt(self, attributes: Attributes) -> None:
        for key, value in attributes.items():
            if _owner(key) in ("", self._me) and value > self.sent.get(key, AttributeValue()):
                self._put(key, value)

    def _put(self, key: str, value: AttributeValue) -> bool:
        """Store `value` if it fits. A live value displaces the oldest records of deletions."""
        lifetime = key.partition(":")[0]
        others = {k: x for k, x in self.sent.items() if k != key and k.startswith(lifetime)}
        excess = sum(map(_size, others, others.values())) + _size(key, value) - SIZES_MAX[lifetime]
        displaced = []
        for _, other in sorted((x.stamp, k) for k, x in others.items() if not x.text):
            if excess > 0 and value.text:
                displaced.append(other)
                excess -= _size(other, others[other])
        if excess > 0:
            return False
        for other in displaced:
            del self.sent[other]
        self.sent[key] = value
        return True


def _owner(key: str) -> str:
    """Return the node of an attribute with the lifetime `reboot`; "" for any other attribute."""
    return key.split(":")[1] if key.startswith("reboot:") else ""


def _size(key: str, value: AttributeValue) -> int:
    return len(key) + len(value.text) + ENTRY_OVERHEAD

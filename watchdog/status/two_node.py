"""Describes the two-node mode of a status reply, for `quorumdog status` and the web page."""

from typing import Final, NamedTuple

from watchdog.status.reply import StatusReply

FIREWALL_HINT: Final = "firewall rules and routes between the nodes, and the daemon on {peer}"
ISOLATED_HINT: Final = (
    "{peer} may be running: repair this node's network, and take over by hand (docs/two-node.md) "
    "only after verifying that {peer} is off"
)
"""The advice for a standby that has lost its own network or its gateway.

It is shown instead of the command for a manual takeover, because the peer may still be serving.
"""


class TakeoverWait(NamedTuple):
    """What the takeover of a pair's standby is waiting for. `text` is empty if none is running."""

    text: str = ""
    vip_answers: bool = False


def mode_in_effect(body: StatusReply) -> str:
    """Return the two-node mode that is in effect; "" if there is none."""
    pair = body["two_node"]
    return "" if pair is None or pair["mode"] == "off" else pair["mode"]


def summary(body: StatusReply) -> str:
    """Return a text such as `manual; a has the deciding vote`; "" without a two-node mode."""
    pair = body["two_node"]
    if pair is None:
        return ""
    if not mode_in_effect(body):
        return f"{pair['configured']} is not in effect: {pair['reason']}"
    holder = pair["deciding_vote"] or "no reachable node"
    return "; ".join(
        filter(None, (pair["mode"], f"{holder} has the deciding vote", pair["reason"]))
    )


def takeover_advice(body: StatusReply) -> list[str]:
    """Return why this node waits for its peer, and how to end the wait; or []."""
    pair = body["two_node"]
    if pair is None or not pair["waiting"]:
        return []
    peer, waiting = pair["peer"], pair["waiting"]
    if pair["vip_answers"]:
        waiting += f", so {peer} is probably running. Check the {FIREWALL_HINT.format(peer=peer)}"
    if command := pair["takeover_command"]:
        remedy = f"if {peer} is off, take over with: {command}"
    else:
        remedy = ISOLATED_HINT.format(peer=peer)
    return [f"waiting for {peer}: {waiting}", remedy]

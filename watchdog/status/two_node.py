"""Describes the two-node mode of a status reply, for `quorumdog status` and the web page."""

from typing import Final

from watchdog.status.reply import StatusReply

VIP_ANSWERS: Final = "the VIP still answers"
"""The phrase with which a standby reports that its unreachable peer seems to hold the VIPs.

Other code searches for this phrase in the standby's reason for not taking over.
"""
FIREWALL_HINT: Final = "firewall rules and routes between the nodes, and the daemon on {peer}"
ISOLATED_HINT: Final = (
    "{peer} may be running: repair this node's network, and take over by hand (docs/two-node.md) "
    "only after verifying that {peer} is off"
)
"""The advice for a standby that has lost its own network or its gateway.

It is shown instead of the command for a manual takeover, because the peer may still be serving.
"""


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
    if VIP_ANSWERS in waiting:
        waiting += f", so {peer} is probably running. Check the {FIREWALL_HINT.format(peer=peer)}"
    if command := pair["takeover_command"]:
        remedy = f"if {peer} is off, take over with: {command}"
    else:
        remedy = ISOLATED_HINT.format(peer=peer)
    return [f"waiting for {peer}: {waiting}", remedy]

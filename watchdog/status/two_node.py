"""Describes the two-node mode of a status reply, for `quorumdog status` and the web page."""

from watchdog.status.reply import StatusReply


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
    """Return why this node waits for its peer, and the command that ends the wait; or []."""
    pair = body["two_node"]
    if pair is None or not pair["takeover_command"]:
        return []
    return [
        f"waiting for {pair['peer']}: {pair['waiting']}",
        f"if {pair['peer']} is off, take over with: {pair['takeover_command']}",
    ]

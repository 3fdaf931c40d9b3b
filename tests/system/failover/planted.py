"""`planted.py run ...`: `quorumdog run` with one bug in the node process.

The bug: the voter forgets its promises, so every node that asks for a promise gets one. It also
accepts heartbeats of an earlier term. Otherwise the two leaders would outbid each other, and one
could lose its lease before they meet. The guardian starts this file instead of `watchdog.shell`.
"""

import json
import os
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from watchdog.system import libc

NODE: Final = "watchdog.shell"
"""The laboratory recognises a node process by this word."""
THIS: Final = str(Path(__file__).resolve())


def plant() -> None:
    """Let the voter forget its promise at each request."""
    from watchdog.core.election.voter import Voter
    from watchdog.core.handlers.peers import PeerHandler
    from watchdog.core.messages import Beacon, PreVote, Vote

    right, refusal_of = PeerHandler._dispatch, Voter.refusal_of

    def dispatch(talk: PeerHandler, peer: str, message: Any, now: Any) -> None:
        if isinstance(message, PreVote | Vote | Beacon):
            talk._ctx.voter.promise, talk._parts.leader_epoch = None, 0
        right(talk, peer, message, now)

    def refusal_in_any_term(voter: Voter, beacon: Beacon, now: Any) -> str:
        return refusal_of(voter, replace(beacon, term=voter._store.term), now)

    Voter.refusal_of = refusal_in_any_term
    setattr(PeerHandler, "_dispatch", dispatch)  # noqa: B010 - a patch is what this is


def become_guardian(plan: Mapping[str, Any]) -> None:
    """As in the product, but with another command for the node process."""
    from watchdog.guardian.main import run

    descriptor = libc.memfd_create("plan", 0)
    os.write(descriptor, json.dumps(plan).encode())
    os.lseek(descriptor, 0, os.SEEK_SET)
    sys.exit(run(descriptor, [sys.executable, "-I", THIS, NODE]))


def main() -> None:
    """Run the node process, or the command that becomes the guardian."""
    if sys.argv[1] == NODE:
        del sys.argv[1]
        plant()
        from watchdog.shell.__main__ import main as node_process

        os._exit(node_process())
    from watchdog.cli import main as quorumdog
    from watchdog.cli.daemon import run as verb

    verb.become_guardian = become_guardian  # type: ignore[assignment]
    quorumdog()


if __name__ == "__main__":
    main()

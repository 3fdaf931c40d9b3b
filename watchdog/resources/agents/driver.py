"""The part of a built-in agent that depends on the kind of server."""

from typing import Literal, NamedTuple, Protocol

from watchdog.resources.agents.calls import CloneEvent

Role = Literal["running", "promoted"]


class Launch(NamedTuple):
    """How to start a server. Every user can read all of this, so it must have no secret."""

    options: tuple[str, ...]
    """Appended to the unit's command or to `command`. They must make the server read-only, and keep
    it from replicating, whatever its configuration says."""
    command: tuple[str, ...]
    """Without a unit: the program and its first arguments. It must stay in the foreground."""
    user: str
    """Without a unit: the account that runs the program."""
    directories: tuple[str, ...] = ()
    """Without a unit: created for `user` if they are missing, such as that of the socket."""


class Driver(Protocol):
    """Changes the role of a running server. Each method can be repeated, and raises OSError.

    The caller cancels a method at its timeout, or as soon as the server exits.
    """

    def launch(self) -> Launch:
        """May read files. `quorumdog check` also calls this, and shows the error."""

    async def role(self) -> Role:
        """Return "promoted" if the server is writable. A start lasts until this succeeds.

        PermissionError means that the login was refused, and ends a start at once.
        """

    async def promote(self) -> None: ...

    async def demote(self) -> None: ...

    async def follow(self, address: str) -> None:
        """Replicate from the primary on another node."""

    async def notify(self, event: CloneEvent, *, is_local: bool) -> None:
        """Handle any notification except `post-promote`. `is_local`: it is about this node."""

    async def prepare_stop(self) -> None:
        """Make sure that SIGTERM ends the server, or shut it down. An error is ignored."""

    def close(self) -> None:
        """Drop the connection, because the server has stopped or is about to start."""

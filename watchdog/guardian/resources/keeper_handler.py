"""Answers each request of the PostgreSQL and service manager processes once, without blocking."""

from collections.abc import Callable
from typing import assert_never

from watchdog.child.packets import (
    PacketError,
    PromotionWanted,
    RequestEnded,
    ServerFound,
    ServerWanted,
    VipsWanted,
    unpack_from_keeper,
)
from watchdog.guardian.resources.admin_launcher import AdminLauncher, Answer


class KeeperHandler:
    """Serves the PostgreSQL and service managers. `register_server` returns an error or ""."""

    def __init__(self, register_server: Callable[[ServerFound], str], work: AdminLauncher) -> None:
        self._register_server = register_server
        self._work = work
        self.allow_vips: Callable[[int], None] = lambda _: None
        self.services_ready: Callable[[int], None] = lambda _: None
        self.hold_vips: Callable[[int], None] = lambda _: None
        self.is_server_bound: Callable[[int], bool] = lambda _: False

    def take(self, data: bytes, answer: Answer) -> None:
        """Handle a request of the PostgreSQL manager process. Raises PacketError."""
        request = unpack_from_keeper(data)
        match request:
            case ServerFound():
                why = self._register_server(request)
                answer(RequestEnded(request.ticket, not why, why))
            case ServerWanted():
                self._work.run(request, answer)
            case VipsWanted():
                self.allow_vips(request.epoch)
                answer(RequestEnded(request.ticket, ok=True, detail=""))
            case PromotionWanted(ticket, epoch):
                self.hold_vips(epoch)
                answer(RequestEnded(ticket, ok=self.is_server_bound(epoch), detail=""))
            case _:
                assert_never(request)

    def handle_runner(self, data: bytes, answer: Answer) -> None:
        """Handle the service manager's report that the VIPs may be added. Raises PacketError."""
        request = unpack_from_keeper(data)
        if not isinstance(request, VipsWanted):
            raise PacketError(f"the service runner may not send {type(request).__name__}")
        self.services_ready(request.epoch)
        answer(RequestEnded(request.ticket, ok=True, detail=""))

    def drop_pending_replies(self) -> None:
        """Drop replies to an exited PostgreSQL manager, as its successor reuses request IDs."""
        self._work.drop_pending_replies()

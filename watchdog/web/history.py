"""Fetches and caches the event histories of all nodes for `/v1/why` and `/v1/history`."""

import asyncio
import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final, Generic, TypeVar

from ipc.framing import FramingError, pack_request, parse_body
from ipc.words import AUTH_KEY_FIELD, NATIVE, OK
from watchdog.history.answers import errors_json, event_json, why_json
from watchdog.history.causes import explain
from watchdog.history.moves import NodeHistory, in_order
from watchdog.history.reading import Fields, MoveDetails, Steps, last_move, newest
from watchdog.timing import clock
from watchdog.web.node_client import describe_failure, exchange

FRESH_S: Final = 1.0
TIMEOUT_S: Final = 2.0
EVENTS_MAX: Final = 500
SCHEMA: Final = 1
T = TypeVar("T")


class CachedHistory(Generic[T]):
    def __init__(self) -> None:
        self.value: T | None = None
        self.until_s = 0.0


class HistoryRefusedError(Exception):
    """The node process has refused a `history` request."""


class HistoryClient:
    """Reads histories over the control socket at `path`. Errors are returned as strings."""

    def __init__(
        self, path: Path, key: str | None, now_s: Callable[[], float] = clock.boot_s
    ) -> None:
        """`key` authenticates requests to the control socket; None if no key is configured."""
        self._path = path
        self.use_key(key)
        self._now_s = now_s
        self._lock = asyncio.Lock()
        self._newest = CachedHistory[Mapping[str, object]]()
        self._latest = CachedHistory[list[NodeHistory] | str]()
        self._last_move = CachedHistory[MoveDetails | str]()

    def use_key(self, key: str | None) -> None:
        self._key: Fields = {} if key is None else {AUTH_KEY_FIELD: key}

    async def latest(self) -> list[NodeHistory] | str:
        """Return each node's newest history entries or an error text, cached for one second."""
        return await self._once(self._latest, newest())

    async def last_move(self) -> MoveDetails | str:
        """Return the last coordinator change with nearby entries, or an error text; cached 1 s."""
        return await self._once(self._last_move, last_move())

    async def _once(self, cache: "CachedHistory[T | str]", steps: Steps[T]) -> T | str:
        async with self._lock:
            if cache.value is None or self._now_s() >= cache.until_s:
                cache.until_s = self._now_s() + FRESH_S
                cache.value = await self._result(steps)
            return cache.value

    async def _result(self, steps: Steps[T]) -> T | str:
        """Drive a generator of history requests; return its result or an error text."""
        try:
            async with asyncio.timeout(TIMEOUT_S):
                fields = next(steps)
                while True:
                    fields = steps.send(await self._ask(fields))
        except StopIteration as end:
            result: T = end.value
            return result
        except (OSError, FramingError) as error:
            return describe_failure(error, TIMEOUT_S)
        except HistoryRefusedError as error:
            return f"it refused: {error}"

    async def _ask(self, fields: Fields) -> Mapping[str, object]:
        """Send a `history` request. If `fields` is empty, a recent reply may be reused."""
        cache = CachedHistory[Mapping[str, object]]() if fields else self._newest
        if cache.value is None or self._now_s() >= cache.until_s:
            until_s = self._now_s() + FRESH_S
            request = pack_request(NATIVE, {"verb": "history", **fields, **self._key})
            frame = await exchange(self._path, request)
            body = parse_body(frame.data)
            if frame.kind != OK:
                raise HistoryRefusedError(str(body.get("MESSAGE")))
            cache.value, cache.until_s = body, until_s
        return cache.value


def why_page(found: MoveDetails) -> bytes:
    move, histories = found.move, found.histories
    text = why_json(explain(move, histories)) if move else {"schema": SCHEMA, "to": None}
    return _json({**text, "silent": errors_json(histories)})


def history_page(histories: list[NodeHistory]) -> bytes:
    events = [event_json(event) for event in in_order(histories)[-EVENTS_MAX:]]
    return _json({"schema": SCHEMA, "events": events, "silent": errors_json(histories)})


def _json(body: dict[str, object]) -> bytes:
    return f"{json.dumps(body)}\n".encode()

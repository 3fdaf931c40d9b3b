"""Creates the HTTP response for each path (docs/reference/http.md, "Paths").

GET, HEAD and OPTIONS return the same status code, because load balancers may use any of them. `/`
serves the web page to browsers. Other clients get Patroni's check, or 404 without PostgreSQL.
"""

import json
from collections import Counter
from http import HTTPStatus
from typing import Final

from aiohttp import web

from watchdog.timing import clock
from watchdog.web import answers, metrics, page
from watchdog.web.answers import CHECKS, HealthAnswer
from watchdog.web.collector import HistoryClient, PageCollector, history_page, why_page
from watchdog.web.connection_limiter import ConnectionLimiter
from watchdog.web.log import LibraryLog
from watchdog.web.node_client import NodeClient, StatusResult

METHODS: Final = ("GET", "HEAD", "OPTIONS")
ALLOW: Final = ", ".join(METHODS)
TEXT: Final = "text/plain; charset=utf-8"
JSON: Final = "application/json; charset=utf-8"
LIVE, CLUSTER, METRICS = "/livez", "/v1/cluster", "/metrics"
PAGE: Final = "/"
WHY, HISTORY = "/v1/why", "/v1/history"
PATHS: Final = (*CHECKS, LIVE, CLUSTER, WHY, HISTORY, METRICS)
HEADERS: Final = {
    "Allow": ALLOW,
    "Cache-Control": "no-store",
    "Server": "quorumdog",
    "X-Content-Type-Options": "nosniff",
}


class HttpRoutes:
    def __init__(
        self,
        node: NodeClient,
        history: HistoryClient,
        collector: PageCollector,
        limiter: ConnectionLimiter,
        library_log: LibraryLog,
        *,
        has_postgresql: bool,
    ) -> None:
        self._paths = (*PATHS, *answers.ROUTES) if has_postgresql else PATHS
        self._collector = collector
        self._node = node
        self._history = history
        self._limiter = limiter
        self._requests: Counter[tuple[str, int]] = Counter()
        self._library_log = library_log

    async def respond(
        self, method: str, path: str, query: answers.Query, accept: str = ""
    ) -> web.Response:
        if path == PAGE and method in METHODS and _is_browser(accept):
            self._requests[PAGE, HTTPStatus.OK] += 1
            headers = {**HEADERS, **page.HEADERS, "Content-Type": page.CONTENT_TYPE}
            body = b"" if method == "OPTIONS" else await self._collector.latest()
            return web.Response(headers=headers, body=body)
        code, kind, body = await self._page(method, path, query)
        # Unknown paths share one label, so that clients cannot create metric series at will.
        self._requests[path if path in self._paths else "other", code] += 1
        headers = {**HEADERS, "Content-Type": kind}
        return web.Response(status=code, headers=headers, body=b"" if method == "OPTIONS" else body)

    async def _page(self, method: str, path: str, query: answers.Query) -> tuple[int, str, bytes]:
        if path not in self._paths:
            return _line(HTTPStatus.NOT_FOUND, f"no such path; use one of: {' '.join(self._paths)}")
        if method not in METHODS:
            why = f"this port is read-only; use one of: {ALLOW}"
            return _line(HTTPStatus.METHOD_NOT_ALLOWED, why)
        if path == LIVE:
            return _line(HTTPStatus.OK, "yes: the health port answers; the node was not asked")
        if path == WHY:
            found = await self._history.last_move()
            if isinstance(found, str):
                return _error(found)
            return HTTPStatus.OK, JSON, why_page(found)
        if path == HISTORY:
            histories = await self._history.latest()
            if isinstance(histories, str):
                return _error(histories)
            return HTTPStatus.OK, JSON, history_page(histories)
        latest = await self._node.latest()
        age_s = latest.age_s(clock.boot_s())
        if path == METRICS:
            page = metrics.page(latest.status, age_s, self._counts())
            return HTTPStatus.OK, metrics.CONTENT_TYPE, page
        if path == CLUSTER:
            return _cluster(latest)
        if latest.status is None:
            answer = HealthAnswer(False, latest.why)
        elif path in CHECKS:
            answer = CHECKS[path](latest.status, age_s)
        else:
            answer = answers.ROUTES[path](latest.status, age_s, query)
        code = HTTPStatus.OK if answer.is_yes else HTTPStatus.SERVICE_UNAVAILABLE
        return _line(code, f"{'yes' if answer.is_yes else 'no'}: {answer.why}")

    def _counts(self) -> metrics.WebCounters:
        return metrics.WebCounters(
            requests=self._requests,
            connections=len(self._limiter),
            ended=self._limiter.ended,
            bad_requests=self._library_log.bad_requests,
            status_requests=self._node.status_requests,
        )


def _is_browser(accept: str) -> bool:
    """Return whether an Accept header lists text/html explicitly, rather than only `*/*`."""
    return "text/html" in (kind.partition(";")[0].strip().lower() for kind in accept.split(","))


def _line(code: HTTPStatus, text: str) -> tuple[int, str, bytes]:
    return code, TEXT, f"{text}\n".encode()


def _error(why: str) -> tuple[int, str, bytes]:
    return HTTPStatus.SERVICE_UNAVAILABLE, JSON, f"{json.dumps({'error': why})}\n".encode()


def _cluster(latest: StatusResult) -> tuple[int, str, bytes]:
    if latest.status is None:
        return _error(latest.why)
    return HTTPStatus.OK, JSON, f"{json.dumps(latest.raw)}\n".encode()

"""The provider `hetzner`: assigns a Hetzner Cloud floating IP to this server.

An assignment is an asynchronous action, during which the floating IP is locked. A call never waits
for one: it answers `pending`, and the daemon polls. See https://docs.hetzner.cloud.
"""

import re
from http import HTTPStatus
from ipaddress import ip_address, ip_network
from typing import Any, Final

import hcloud

from watchdog import __version__
from watchdog.providers.common import (
    CONNECT_S,
    RATE_LIMIT_PAUSE_S,
    ProviderError,
    is_access_test,
    misconfigured,
    read_credentials,
    read_metadata,
    unreachable,
)
from watchdog.providers.protocol import Answer, Request, State

ENDPOINT: Final = "https://api.hetzner.cloud/v1"
PAGE_SIZE: Final = 50
PAGES_MAX: Final = 20
REPLACE_CREDENTIALS: Final = "put a Read & Write token of the project into the credentials file"
Json = dict[str, Any]


class Api:
    """The Hetzner Cloud API. Every failure raises ProviderError."""

    def __init__(self, request: Request) -> None:
        token = read_credentials(request)
        if not re.fullmatch(r"[\w.-]+", token, re.ASCII):
            raise misconfigured(
                "the credentials file must contain only the token", REPLACE_CREDENTIALS
            )
        self._endpoint = request.params.get("endpoint", ENDPOINT).rstrip("/")
        self._client = hcloud.Client(token, self._endpoint, "quorumdog", __version__)

    def call(self, method: str, path: str, **arguments: object) -> Json:
        # hcloud repeats a request after some errors and after a timeout, and has no option against
        # that. The hook raises before it sees an error, and only the process's deadline limits a
        # request that changes something.
        timeout = (CONNECT_S, None) if method == "GET" else None
        try:
            reply: Json = self._client.request(
                method, path, hooks={"response": _raise_for_error}, timeout=timeout, **arguments
            )
        except OSError as error:
            raise unreachable(self._endpoint, error, "") from error
        except hcloud.APIException as error:
            problem = f"the reply of {self._endpoint} is not JSON"
            raise ProviderError(Answer(State.UNKNOWN, problem)) from error
        return reply


def _raise_for_error(response: Any, **_options: object) -> None:  # noqa: ANN401
    if response.ok:
        return
    status = response.status_code
    try:
        error = response.json()["error"]
        code, message = str(error["code"]), error.get("message", response.reason)
    except (ValueError, LookupError, TypeError):
        code, message = "", response.reason
    if code in {"token_readonly", "forbidden"}:
        raise misconfigured(
            f"the API token may not change the floating IP ({code})", REPLACE_CREDENTIALS
        )
    if status == HTTPStatus.UNAUTHORIZED:
        raise misconfigured("Hetzner rejects the API token", REPLACE_CREDENTIALS)
    if status == HTTPStatus.LOCKED or code == "conflict":
        raise ProviderError(Answer(State.PENDING, f"another action is running: {message}"))
    # Not RateLimit-Reset: that is when the whole quota is back, up to an hour later.
    header = response.headers.get("Retry-After", "")
    pause_s = int(header) if header.isdecimal() else 0
    if status == HTTPStatus.TOO_MANY_REQUESTS:
        problem = "the project's API rate limit is exceeded"
        remedy = "reduce the requests of the project's other API clients"
        raise ProviderError(Answer(State.UNKNOWN, problem, remedy, pause_s or RATE_LIMIT_PAUSE_S))
    problem = f"Hetzner returned HTTP {status}: {message}"
    raise ProviderError(Answer(State.UNKNOWN, problem, "", pause_s), code)


def floating_ip(request: Request) -> Answer:
    api = Api(request)
    server = _own_server_id(request)
    floating = _find(api, request.address)
    if is_access_test(request):
        _test_access(api, floating, server)
    if request.action == "claim" and floating["server"] != server:
        return _assign(api, floating, server)
    return _locate(api, floating, server)


def _own_server_id(request: Request) -> int:
    text = read_metadata(request, "/hetzner/v1/metadata/instance-id")
    if not text.isdecimal():
        remedy = "run this node on a Hetzner Cloud server, or correct `params.metadata_endpoint`"
        raise misconfigured("the metadata service returns no server ID", remedy)
    return int(text)


def _find(api: Api, address: str) -> Json:
    """Return the floating IP that contains `address`. An IPv6 floating IP is a /64 network."""
    for page in range(1, PAGES_MAX + 1):
        reply = api.call("GET", "/floating_ips", params={"page": page, "per_page": PAGE_SIZE})
        floating_ips: list[Json] = reply["floating_ips"]
        for floating in floating_ips:
            if ip_address(address) in ip_network(floating["ip"], strict=False):
                return floating
        if not reply.get("meta", {}).get("pagination", {}).get("next_page"):
            break
    remedy = "correct `address`, or use a token of the project that owns it"
    raise misconfigured(f"the token's project has no floating IP {address}", remedy)


def _locate(api: Api, floating: Json, server: int) -> Answer:
    if floating.get("blocked"):
        raise misconfigured(f"Hetzner has blocked {floating['ip']}", "contact Hetzner's support")
    # The API does not specify whether `server` changes at the start or the end of an action.
    path = f"/floating_ips/{floating['id']}/actions"
    actions = api.call("GET", path, params={"sort": "id:desc", "per_page": 5})["actions"]
    moves = [action for action in actions if action["command"].endswith("assign_floating_ip")]
    latest: Json = max(moves, key=lambda action: action["id"], default={})
    if latest.get("status") == "running":
        return Answer(State.PENDING, f"action {latest['id']} is moving it")
    if floating["server"] == server:
        return Answer(State.HERE)
    holder = f"server {floating['server']}" if floating["server"] else "no server"
    failure = f", and {_failure(latest)}" if latest.get("status") == "error" else ""
    return Answer(State.ELSEWHERE, f"it is assigned to {holder}{failure}")


def _failure(action: Json) -> str:
    return f"action {action['id']} failed: {action['error']['message']}"


def _assign(api: Api, floating: Json, server: int) -> Answer:
    path = f"/floating_ips/{floating['id']}/actions"
    try:
        action = api.call("POST", f"{path}/assign", json={"server": server})["action"]
    except ProviderError as error:
        if error.code != "floating_ip_assigned":
            raise
        # The API documents both direct reassignment and this refusal. The next claim assigns it.
        api.call("POST", f"{path}/unassign")
        return Answer(State.PENDING, "it must first be unassigned")
    if action["status"] == "error":
        return Answer(State.UNKNOWN, _failure(action))
    if action["status"] == "success":
        return Answer(State.HERE)
    return Answer(State.PENDING, f"action {action['id']} is moving it")


def _test_access(api: Api, floating: Json, server: int) -> None:
    try:
        details = api.call("GET", f"/servers/{server}")["server"]
    except ProviderError as error:
        if error.code != "not_found":
            raise
        problem = f"this server (ID {server}) is not in the project of the floating IP"
        raise misconfigured(problem, "transfer it to that project") from error
    _require_assignable(floating, details)
    # There is no dry run. An update without fields changes nothing, but needs write permission.
    try:
        api.call("PUT", f"/floating_ips/{floating['id']}", json={})
    except ProviderError as error:
        if error.code != "invalid_input":
            raise


def _require_assignable(floating: Json, server: Json) -> None:
    """Raise ProviderError if the API's replies show that `server` cannot take `floating`."""
    version = ip_network(floating["ip"], strict=False).version
    if server.get("public_net", {}).get(f"ipv{version}", {}) is None:
        problem = f"this server has no Primary IPv{version}, which the floating IP requires"
        raise misconfigured(problem, "power the server off, and assign one to it")
    # Earlier versions of the API have the location only inside of `datacenter`.
    location = server.get("location") or server.get("datacenter", {}).get("location", {})
    own = location.get("network_zone")
    home = floating.get("home_location", {}).get("network_zone")
    if own and home and own != home:
        problem = f"this server is in the network zone {own}, but the floating IP is in {home}"
        raise misconfigured(problem, f"replace it with a server in {home}")

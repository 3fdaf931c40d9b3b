"""The providers that come with quorumdog, and what each accepts in `[external.NAME]`.

The configuration is validated with these declarations, so this module imports no provider.
The provider NAME runs as `python -I -m watchdog.providers NAME ACTION`.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from ipaddress import ip_address
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from watchdog.plan.model import ExternalPlan

Problems = Iterator[tuple[str, str]]
"""The errors in one `[external.NAME]` table, each as (problem, remedy)."""


class Library(NamedTuple):
    """A Python library that a provider needs, and that is not installed with quorumdog.

    `module` is its import name, and `package` its name on PyPI. Debian adds the prefix `python3-`.
    """

    module: str
    package: str


class Parameter(NamedTuple):
    is_valid: Callable[[str], object]
    expected: str
    """A description of the valid values, which error messages print after the word "write"."""


class Declaration(NamedTuple):
    entry_point: str
    """`MODULE:FUNCTION` in this package. The function takes a `Request` and returns an `Answer`."""
    library: Library
    params: Mapping[str, Parameter]
    rules: Callable[[ExternalPlan], Problems]

    def problems(self, plan: ExternalPlan) -> Problems:
        """Yield each error in an `[external.NAME]` table, given one node's settings for it."""
        yield from self.rules(plan)
        for key, value in plan.params.items():
            if not self.params[key].is_valid(value):
                yield f"`params.{key}` is invalid: {value!r}", f"write {self.params[key].expected}"


def split_list(value: str) -> list[str]:
    """Return the distinct items of a comma-separated parameter."""
    return list(dict.fromkeys(item.strip() for item in value.split(",")))


def _ip_version(text: str) -> int | None:
    try:
        return ip_address(text).version
    except ValueError:
        return None


def _is_host(text: str) -> bool:
    name = r"([\w-]{1,63}\.)*[a-zA-Z][\w-]{0,62}\.?"
    return bool(_ip_version(text) or re.fullmatch(name, text, re.ASCII))


def _is_url(text: str) -> bool:
    try:
        url = urlsplit(text)
        is_plain = bool(re.fullmatch(r"https?://[\w.:/\[\]~%-]+", text, re.ASCII))
        return is_plain and _is_host(url.hostname or "") and url.port != 0
    except ValueError:
        return False


def _integer(low: int, high: int) -> Callable[[str], object]:
    return lambda text: re.fullmatch(r"[0-9]{1,18}", text) and low <= int(text) <= high


def _list_of(is_valid: Callable[[str], object]) -> Callable[[str], object]:
    return lambda text: all(map(is_valid, split_list(text)))


def _untranslated(plan: ExternalPlan) -> Problems:
    if not _ip_version(plan.address):
        yield f"{plan.address} is not an IP address", 'write one, or use provider = "dns"'
    elif not plan.interface:
        yield (
            "`interface` is missing, so the node would drop the packets for this address",
            'add for example interface = "eth0"',
        )


def _instance_role(plan: ExternalPlan) -> Problems:
    if plan.credentials:
        yield "this provider uses the instance's IAM role", "remove `credentials`"


def _hetzner(plan: ExternalPlan) -> Problems:
    yield from _untranslated(plan)
    if not plan.credentials:
        yield "`credentials` is missing", "set it to a file that contains a Read & Write API token"


def _elastic_ip(plan: ExternalPlan) -> Problems:
    yield from _instance_role(plan)
    if _ip_version(plan.address) != 4:
        yield f"{plan.address} is not an IPv4 address", "write the Elastic IP's public address"
    elif plan.interface:
        yield (
            "AWS translates an Elastic IP, so it does not belong on an interface",
            "remove `interface`; `params.private_address` selects where the packets arrive",
        )


def _route(plan: ExternalPlan) -> Problems:
    yield from _instance_role(plan)
    yield from _untranslated(plan)
    if "route_tables" not in plan.params:
        yield "`params.route_tables` is missing", f"write {_ROUTE_TABLES.expected}"


def _dns(plan: ExternalPlan) -> Problems:
    if _ip_version(plan.address):
        yield f"{plan.address} is not a DNS name", 'write for example address = "db.example.com"'
    if not plan.credentials:
        yield "`credentials` is missing", "set it to a file that contains the TSIG key"
    if "server" not in plan.params:
        yield "`params.server` is missing", f"write {_NAME_SERVER.expected}"


def conflicts(plans: Sequence[Sequence[ExternalPlan]]) -> Iterator[tuple[str, str, str]]:
    """Compare the plans of all nodes, and yield (table, problem, remedy) for each conflict."""
    own_address = 'write for example params.private_address = { alpha = "10.0.0.21", ... }'
    for of_node in plans:
        taken: dict[str, str] = {}
        for plan in (plan for plan in of_node if plan.provider[0] == "aws-elastic-ip"):
            first = taken.setdefault(plan.params.get("private_address", ""), plan.name)
            if first != plan.name:
                problem = f"it would displace [external.{first}] from the same private address"
                yield plan.name, problem, own_address
    for of_table in zip(*plans, strict=True):
        name, provider = of_table[0].name, of_table[0].provider[0]
        if provider == "dns":
            targets = (split_list(plan.params.get("target", "")) for plan in of_table)
            if len({frozenset(map(_ip_version, target)) for target in targets}) > 1:
                problem = "the nodes' address families differ, so a stale record would remain"
                yield name, problem, "give all nodes the same families in `params.target`"


_URL: Final = Parameter(_is_url, "an http:// or https:// URL, without a password or a query")
_ENDPOINTS: Final = {"endpoint": _URL, "metadata_endpoint": _URL}
_ROUTE_TABLES: Final = Parameter(
    _list_of(lambda text: re.fullmatch(r"rtb-[0-9a-f]+", text)),
    'the IDs of the route tables, such as "rtb-0a1b2c3d, rtb-4e5f6a7b"',
)
_NAME_SERVER: Final = Parameter(_is_host, "the address or name of the zone's primary server")
_BOTOCORE: Final = Library("botocore", "botocore")

SHIPPED: Final[Mapping[str, Declaration]] = {
    "hetzner": Declaration(
        "hetzner:floating_ip",
        Library("hcloud", "hcloud"),
        _ENDPOINTS,
        _hetzner,
    ),
    "aws-elastic-ip": Declaration(
        "aws:elastic_ip",
        _BOTOCORE,
        {
            "private_address": Parameter(
                lambda text: _ip_version(text) == 4, "a private IPv4 address of each instance"
            ),
            **_ENDPOINTS,
        },
        _elastic_ip,
    ),
    "aws-route": Declaration(
        "aws:route",
        _BOTOCORE,
        {"route_tables": _ROUTE_TABLES, **_ENDPOINTS},
        _route,
    ),
    "dns": Declaration(
        "rfc2136:address_records",
        Library("dns", "dnspython"),
        {
            "server": _NAME_SERVER,
            "port": Parameter(_integer(1, 65_535), "a port from 1 to 65535"),
            "ttl": Parameter(_integer(0, 86_400), "a number of seconds from 0 to 86400"),
            "target": Parameter(
                _list_of(_ip_version),
                'each node\'s addresses, such as { alpha = "192.0.2.1, 2001:db8::1", ... }',
            ),
        },
        _dns,
    ),
}

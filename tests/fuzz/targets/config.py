"""The configuration file: mutated texts, and valid texts with values of other types and sizes.

Inputs are TOML texts, or (first byte 1) the JSON form of the data in a TOML text. tomllib belongs
to Python, so most inputs skip it and test our own code, which is many times faster.
"""

import json
import re
import tomllib
from random import Random
from typing import Final

from tests.fuzz.engine import PAST, REFUSED, VALID, Target, brief
from tests.fuzz.mutate import Mutator, Sample, pick
from tests.fuzz.texts import JsonMutator
from tests.unit.watchdog.config.samples import GOOD
from watchdog.config import rules
from watchdog.config.errors import ConfigError
from watchdog.config.load import LoadedConfig, RawConfig, _sorted, parse
from watchdog.config.partial import validate_tables
from watchdog.config.plan import resolve
from watchdog.config.syntax import positions
from watchdog.plan.model import parse_plan

FAULTS_MAX: Final = 200
TIME_MAX_NS: Final = 20_000_000
"""Higher than for data from the network: 64 misspelt checks need a hint each."""
MEMORY_MAX: Final = 2 << 20
"""Higher too: tomllib itself needs that much for a text of a few kilobytes."""
FULL: Final = """\
[cluster]
name = "pg-prod"
timing = "fast"
port = 9000
failback = "auto"
failback_delay = "1m"
[nodes]
alpha = { address = "10.0.0.11", priority = 3, weight = 2 }
beta = { address = "10.0.0.12" }
[vip.db]
address = "10.0.0.100/24"
interface = "eth0"
[hooks]
escalation = ["/etc/up", "x"]
escalation_timeout = "10s"
[lifecheck]
interval = "1s"
deadtime = "10s"
[check.db]
process = "/usr/bin/postgres -D"
on_fail = "priority:-2"
[check.up]
ping = ["10.0.0.1", "10.0.0.254"]
every = 2
[http]
listen = "127.0.0.1:8780"
"""
VALUES: Final = (
    *(b"0 1 -1 65535 65536 2147483648 9223372036854775808 1.5 nan inf 1e400 true false".split()),
    *(b"0x10 0b1 1_000 07 1979-05-27 07:32:00 1979-05-27T07:32:00Z".split()),
    *(b'"" "alpha" "10s" "-1s" "1e9h" "99999999999d" "1.5s" "5" "fast" "default" "wan"'.split()),
    *(b'"10.0.0.11" "10.0.0.300" "::1" "fe80::1%eth0" "10.0.0.1/33" "fd00::9/64"'.split()),
    *(b'"extreme" "witness" "auto" "off" "rt" [] {} [1] ["a"] [[1]] [{a=1}] {a=1}'.split()),
    *(b'"\\uD800" "\\U0010FFFF" "\\q" " #'.split()),
    *(b'" "', b'"\xff"', b"'''\n'''", b'"""\\\n  x"""', b'["/bin/x", "\\u0000"]'),
    *(b'"' + b"x" * size + b'"' for size in (63, 64, 108, 256, 4097)),
    *(b"1" * size for size in (400, 5000)),
    *(b"[" * 50 + b"]" * 50, b"[" * 1500, b"a.b.c = 1\n" * 30),
    *(b"\n[cluster]\n", b"\n[[nodes]]\n", b"1979-05-27T00:00:00-25:00"),
)
_BASE: Final = tomllib.loads(GOOD)
_FULL: Final = tomllib.loads(FULL)
_NODES: Final = {"cluster": {"name": "a"}, "nodes": {"a": {"address": "10.0.0.1"}}}
TREES: Final = (
    _BASE,
    {**_NODES, "cluster": _FULL["cluster"]},
    {**_NODES, "nodes": _FULL["nodes"]},
    {**_NODES, "vip": _FULL["vip"], "hooks": _FULL["hooks"]},
    {**_NODES, "lifecheck": _FULL["lifecheck"], "check": _FULL["check"]},
    {**_NODES, "http": _FULL["http"], "ipc": {"group": "x"}, "timing": {"soft": "900ms"}},
)


def config() -> Target:
    """Fuzz the configuration with mutated TOML texts and mutated values."""
    texts = Mutator([_pieces(GOOD)] * 3 + [_pieces(FULL)], VALUES)
    values = JsonMutator(*TREES, damage=0.0, size_max=600)
    words = [text.strip(b'"') for text in VALUES if text[:1] == b'"' and b"\\" not in text]
    quoted = [json.dumps(word.decode("utf-8", "replace")).encode() for word in words]
    marks = [json.dumps(text).encode() for text in _strings(list(TREES))]

    def make(rng: Random) -> bytes:
        if rng.random() < TEXTS:
            return b"\0" + texts(rng)
        data = values(rng)
        if rng.random() < 0.4:
            data = data.replace(pick(marks, rng), pick(quoted, rng), 1)
        return b"\1" + data

    return Target(
        "config",
        make,
        _judge,
        past_min=50,
        valid_min=2,
        time_max_ns=TIME_MAX_NS,
        memory_max=MEMORY_MAX,
    )


TEXTS: Final = 0.04
"""The share of inputs that are texts; tomllib needs a millisecond for each."""


def _pieces(text: str) -> Sample:
    data = text.encode()
    spans = [found.span(1) for found in re.finditer(rb"= *([^\n,}]+)", data)]
    spans += [found.span() for found in re.finditer(rb"[^\n]+\n", data)]
    spans += [found.span(1) for found in re.finditer(rb"(?m)^\[?([a-z.]+)", data)]
    return Sample(data, tuple(spans))


def _strings(value: object) -> list[str]:
    if isinstance(value, str):
        return [value]
    if isinstance(value, dict):
        return [text for inner in value.values() for text in _strings(inner)]
    if isinstance(value, list):
        return [text for inner in value for text in _strings(inner)]
    return []


def _judge(data: bytes) -> int:
    if data[:1] == b"\1":
        if b"\\ud" in data:
            return REFUSED  # half of a surrogate pair, which TOML cannot contain
        try:
            tree = json.loads(data[1:].decode())
        except (ValueError, RecursionError):
            return REFUSED
        return _examine(RawConfig("f", tree)) if isinstance(tree, dict) else REFUSED
    try:
        text = data[1:].decode()
    except UnicodeDecodeError:
        return REFUSED
    try:
        found = parse("f", text)
    except ConfigError as error:
        brief(str(error), 1000)
        return REFUSED
    return _examine(RawConfig("f", found, positions(text)))


def _examine(source: RawConfig) -> int:
    """Validate as `load.validate` does, but without a file."""
    partial = validate_tables(source.data)
    partial.errors += rules.errors(partial)
    assert len(partial.errors) < FAULTS_MAX, "too many faults to be read"
    if partial.errors:
        for fault in _sorted(source, partial.errors):
            assert str(fault)
        return PAST
    loaded = LoadedConfig(partial.config(), source, _sorted(source, rules.warnings(partial)))
    return _resolve(loaded)


def _resolve(loaded: LoadedConfig) -> int:
    """A valid configuration gives a plan that guardian and node process can read."""
    for node in list(loaded.config.nodes)[:1]:
        document = json.dumps(resolve(loaded, node))
        parse_plan(document)
    return VALID

"""Feeds the stored files and status replies of a release to the checked-out code.

`capture` runs these functions on the release itself and stores the results. `test_stored` runs them
on today's code and compares. When a reader moves, adapt the call here, never the stored result.
"""

import dataclasses
import enum
import json
import lzma
import re
import socket
import threading
import zlib
from collections.abc import Mapping
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from click.testing import CliRunner

from ipc.framing import FrameReader, pack_reply
from ipc.requests import parse_verb
from ipc.words import OK
from tests.compatibility.surface import MINIMAL_CONFIG
from tests.conventions.sources import none
from watchdog.cli.group import main
from watchdog.config.local.membership import read_addresses
from watchdog.guardian import directories, ledger
from watchdog.guardian.ledger import SERVER, LedgerFile, read_server, split_targets
from watchdog.log import history_format
from watchdog.plan.model import parse_plan, routes_from
from watchdog.resources.postgresql import markers, volumes
from watchdog.resources.postgresql.admin.installation import AdoptionFile
from watchdog.resources.postgresql.keeper import KeeperStateFile
from watchdog.resources.services import stamp_file
from watchdog.resources.services.rules import payload
from watchdog.resources.services.runner import DefinitionFile, RankFile
from watchdog.scripts import notifier
from watchdog.shell.handlers.pgpool_clients import ClientRecord
from watchdog.shell.monitors import serving
from watchdog.status.parse import converted, parse
from watchdog.system import slot_format
from watchdog.web import metrics
from watchdog.wire import keyring
from watchdog.wire.record import unpack_commands, unpack_record, unpack_work

RELEASES = Path(__file__).parent / "releases"
VERSIONS = sorted(path.name for path in RELEASES.glob("*"))
NODE = "alpha"
REQUESTS = [
    {"verb": "status"},
    {"verb": "ping"},
    {"verb": "history", "node": "beta", "before": 7, "until_ms": 9, "moves": True},
    {"verb": "form"},
    {"verb": "leave_out", "nodes": ["gamma"]},
    {"verb": "key_rotate"},
    {"verb": "key_retire", "force": True},
    {"verb": "key_saved", "fingerprint": "ab12"},
    {"verb": "reload", "dry_run": True, "node": "beta", "file": "/etc/q.conf"},
    {"verb": "change_members", "add": {"d": "10.0.0.4"}, "witness": True, "tie_breaker": "a"},
    {"verb": "change_members", "remove": ["b"], "replace": {"c": "10.0.0.5"}, "dry_run": True},
    {"verb": "change_members", "no_tie_breaker": True, "by": "root"},
    {"verb": "switchover", "to": "beta", "reason": "test", "dry_run": True},
    {"verb": "switchover", "force": True},
    {"verb": "drill", "nodes": ["beta"], "hold_ms": 5000, "ignore_ports": [80], "has_test": True},
    {"verb": "drill", "dry_run": True},
    {"verb": "drill", "id": 7, "cancel": True, "test": 2, "test_error": "failed"},
    {"verb": "plan_switchover", "to": "beta", "in_ms": 5000, "reason": "test", "by": "root"},
    {"verb": "plan_switchover", "cancel": True},
    {"verb": "drain", "node": "beta", "for_ms": 5000, "reason": "test", "by": "root"},
    {"verb": "drain", "node": "beta", "off": True},
    {"verb": "drain", "node": "beta", "forever": True},
    {"verb": "pause", "forever": True},
    {"verb": "pause", "for_ms": 5000, "reason": "test", "by": "root"},
    {"verb": "resume", "by": "root"},
    {"verb": "inform", "node": "beta", "verdict": "dead", "message": "test"},
    {"verb": "answer", "rid": 3, "ok": True, "body": {"a": 1}},
    {"verb": "service", "action": "stop", "name": "app", "by": "root", "reason": "test"},
    {"verb": "service", "action": "rejoin", "name": "db"},
    {"verb": "restart_servers", "id": 7, "round": 2, "action": "restart", "node": "beta", "pid": 9},
    {"verb": "check_set", "name": "port", "settings": {"every": "1s"}},
    {"verb": "check_set_all", "name": "port", "settings": {"every": "1s"}},
    {"verb": "check_reset", "name": "port"},
    {"verb": "check_reset_all", "name": "port"},
    {"verb": "takeover", "accept_loss": True},
    {"verb": "rejoin", "accept_loss": True},
    {
        "verb": "report",
        "own": {
            "verdict": "dead",
            "reason": "a",
            "epoch": 2,
            "veto": "b",
            "handicap": 3,
            "elsewhere": "c",
            "note": "d",
            "consent": 4,
            "preparation": {"needed": 1, "heir": 1, "done": 5, "successor": "e", "failure": "f"},
        },
        "peers": {"beta": {"verdict": "alive", "reason": "g"}},
        "valid_ms": 6,
    },
]


@cache
def expected(version):
    """The results that a release produced when it was captured."""
    return json.loads(lzma.decompress((RELEASES / version / "expected.json.xz").read_bytes()))


@contextmanager
def unpacked(fixtures):
    """A data directory with the files of one captured cluster."""
    with TemporaryDirectory() as name:
        for file in fixtures.glob("*.xz"):
            copy = Path(name, file.stem)
            copy.touch(mode=0o600)
            copy.write_bytes(lzma.decompress(file.read_bytes()))
        yield Path(name)


def _cluster_id(file):
    return bytes.fromhex(json.loads(file.with_name("plan.json").read_bytes())["cluster_id"])


def _node(file):
    return "gamma" if file.stem == "witness" else NODE


def _payload(file):
    loaded = slot_format.choose(file.read_bytes(), _cluster_id(file), _node(file))
    assert loaded.fault is None, loaded
    return loaded.payload


def _key_ring(file):
    key = keyring.key_of(file.with_name("authkey").read_bytes(), _cluster_id(file))
    return keyring.unpack_ring(file.read_bytes(), key, _cluster_id(file))


def _postgresql_record(file):
    with file.open("r+b") as opened:
        store = KeeperStateFile(opened.fileno(), _cluster_id(file), _node(file))
        before = _payload(file)
        record, error = store.load()
        store.save(record)  # several fields have equal values, so compare them by key too
    none(lost(json.loads(before), json.loads(_payload(file)), file.name))
    return record, error


def _server_changes(file):
    with file.open("r+b") as opened:
        return AdoptionFile(str(file), opened.fileno()).changes


def _guardian_note(file):
    Path(directories.run_record_path(str(file.parent), str(file.parent))).write_bytes(
        file.read_bytes()
    )
    return directories.read_run_record(str(file.parent), str(file.parent))


def _vips(file):
    """The list is valid only until the machine restarts, so it gets the current boot ID."""
    boot_id = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    text = file.read_text()
    file.write_text(text.replace(json.loads(text)["boot"], boot_id))
    routes = routes_from(json.loads(text).get("routes", ()))  # `remove_routes` would delete them
    return ledger.read_vips(str(file.parent)), routes


def _last_start(file):
    record = file.with_name("guardian.server")
    with record.open("r+b") as opened:
        return AdoptionFile(str(record), opened.fileno()).last_start()


def _definitions(file):
    return DefinitionFile(str(file.parent), json.loads(file.read_bytes())["data_dir"]).read()


def _ranks(file):
    """The file only updates the ranks of the services that the state file has."""
    services = parse_plan(file.with_name("plan.json").read_bytes()).node.services
    blank = payload.ServicesPayload(ranks={one.name: payload.DataRank() for one in services})
    return RankFile(str(file.parent)).restore(blank).ranks


def _ledger(file):
    """What the next guardian loads, and what the clean-up of the service manager kills."""
    record, note = LedgerFile(str(file.parent), _cluster_id(file), NODE).load()
    server, services = split_targets(read_server(str(file.parent / SERVER)))
    assert (record.server, record.has_services) == (server, bool(services))
    return record, note, services


def _running_scripts(file):
    return [*notifier.RUNNING.iter_unpack(file.read_bytes())]


def _services(file):
    return payload.read(zlib.decompress(_payload(file)).decode())


def _tablespace(file):
    """Put the record and the stamp where a server has them."""
    data, oid = file.parent, "1"
    (data / "global").mkdir(exist_ok=True)
    (data / "PG_VERSION").write_text("15\n")
    record = data / f"global/pgsql_tmp.quorumdog-tablespace-{oid}"
    record.write_bytes(file.read_bytes())
    directory = Path(json.loads(record.read_bytes())[0])
    return (
        volumes.Tablespace(data, oid, directory, None).record,
        f"stamp {volumes.Tablespace(data, oid, data, None)._stamp}",
    )


READERS = {
    "addresses.json": lambda file: read_addresses(str(file.parent), _cluster_id(file).hex()),
    "definitions.json": _definitions,
    "guardian.keeper": _postgresql_record,
    "guardian.ledger": _ledger,
    "guardian.note": _guardian_note,
    "guardian.notify.VI_1": _running_scripts,
    "guardian.notify.web": _running_scripts,
    "guardian.server": _server_changes,
    "guardian.server.start": _last_start,
    "guardian.services": _services,
    "guardian.vips": _vips,
    "history": lambda file: history_format.read(file.read_bytes()),
    "keys": _key_ring,
    "last-served": serving._load,
    "monitors": lambda file: converted(ClientRecord, json.loads(file.read_bytes())),
    "pgsql_tmp.quorumdog-disk": lambda file: volumes._wal_mark(file.parent),
    "plan.json": lambda file: parse_plan(file.read_bytes()),
    "operator-commands": lambda file: unpack_commands(_payload(file), 0),
    "planned-work": lambda file: unpack_work(_payload(file), 0),
    "quorumdog.prepared": lambda file: markers.read_prepared_mark(file.parent, NODE),
    "quorumdog.stamp": lambda file: stamp_file.read(file, json.loads(file.read_bytes())["owner"]),
    "ranks": _ranks,
    "state": lambda file: unpack_record(_payload(file)),
    "tablespace.record": _tablespace,
    "witness.keeper": _postgresql_record,
    "witness.services": _services,
}


def values_in(file):
    """The values that the reader of a file returns. Attribute names are internal, and left out."""
    return sorted({repr(value) for value in _leaves(READERS[file.name](file)) if value})


def _leaves(value):
    if dataclasses.is_dataclass(value):
        value = [getattr(value, field.name) for field in dataclasses.fields(value)]
    elif isinstance(value, Mapping):
        value = list(value.values())
    if isinstance(value, list | tuple | set | frozenset):
        for item in value:
            yield from _leaves(item)
    else:
        yield value.value if isinstance(value, enum.Enum) else value


def parsed_request(request):
    """What the `ipc` package makes of a request."""
    verb = parse_verb(request)
    return json.loads(json.dumps({type(verb).__name__: dataclasses.asdict(verb)}))


@contextmanager
def _fake_daemon(reply):
    """A control socket that answers every request with `reply`."""

    def serve():
        with suppress(OSError):  # the listener was shut down
            while True:
                with listener.accept()[0] as connection:
                    reader = FrameReader()
                    while data := connection.recv(4096):
                        if reader.feed(data):
                            connection.sendall(pack_reply(OK, reply))

    with TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{directory}/socket")
        listener.listen()
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        try:
            yield listener.getsockname()
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def _invoke(*words):
    return CliRunner().invoke(main, words, catch_exceptions=False)


def rendered(status):
    """What the commands and the metrics page make of a status reply."""
    found = {}
    with _fake_daemon(status) as path:
        for command in ("status", "service") if status.get("services") else ("status",):
            text = _invoke(command, "--socket", path, *["--verbose"] * (command == "status"))
            document = json.loads(_invoke(command, "--json", "--socket", path).stdout)
            none(lost(status if command == "status" else status["services"], document))
            names = re.findall(r'"(?:name|state|verdict)": "([^"]+)"', json.dumps(status))
            words = set(names) & set(text.stdout.split())
            found[command] = {"exit code": text.exit_code, "prints": dict.fromkeys(sorted(words))}
    page = metrics.page(parse(status), 0.0, metrics.WebCounters({}, 0, {}, 0, 0)).decode()
    samples = (line.rsplit(" ", 1) for line in page.splitlines() if not line.startswith("#"))
    found["metrics"] = {name: value for name, value in samples if "build_info" not in name}
    return found


def explained(directory):
    """The JSON output of the commands that read the history when no daemon runs."""
    config = directory / "quorumdog.conf"
    config.write_text(MINIMAL_CONFIG.format(directory=directory))
    options = ("--json", "--config", str(config), "--node", NODE)
    since = ("--since", "2020-01-01 00:00")
    events, moves = (
        [json.loads(line) for line in _invoke(*words, *since, *options).stdout.splitlines()]
        for words in (["history"], ["history", "--moves"])
    )
    why = json.loads(_invoke("why", *options).stdout)
    return {"why": why, "history": events[-10:], "history --moves": moves}


def lost(old, new, path=""):
    """Describe each part of the JSON value `old` that `new` lacks. Sentences may be reworded."""
    if old == new:
        return
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            if key in new:
                yield from lost(value, new[key], f"{path}.{key}")
            else:
                yield f"{path}.{key} is missing"
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for index, (value, other) in enumerate(zip(old, new, strict=True)):
            yield from lost(value, other, f"{path}[{index}]")
    elif not (isinstance(old, str) and isinstance(new, str) and " " in old):
        yield f"{path} was {old!r} and is {new!r}"

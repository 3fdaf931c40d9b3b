"""Fuzzes what the service runner reads as root: peer payloads and agent output."""

import re
import zlib

from ipc.framing import pack_request, parse_body
from ipc.requests import NOTE_MAX
from tests.fuzz.engine import PAST, REFUSED, VALID, Target, brief
from tests.fuzz.mutate import Mutator
from tests.fuzz.texts import JsonMutator, pieces_sample
from tests.unit.watchdog.resources.services.rules.cluster import service
from watchdog.quorum import Weights
from watchdog.resources.agents import calls, metadata
from watchdog.resources.agents.calls import StatusText
from watchdog.resources.agents.systemd import unit_cgroup, unit_properties
from watchdog.resources.services import mariadb, mariadb_session
from watchdog.resources.services.rules import payload, summary
from watchdog.resources.services.rules.drbd_state import read_state
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import ServiceState
from watchdog.system import slot_format

SQL_STRING = re.compile(r"'(?:[^'\\]|''|\\.)*+'", re.DOTALL)
NOTE = {
    "rows": {"app": ["running", 1, 2, "exit 1", 1_800_000_000_000, "7.1.1", "6.1.1"]},
    "orders": {"stop app": [5, "yes", "root", "upgrade"], "restart app": [6, "a", "root", ""]},
    "holders": {"b@10.0.0.2": [6, False], "c@fd00::3": [5, True]},
    "stored": 7,
    "is_barred": False,
    "waiting": "waiting until app has started",
    "machine": "b@10.0.0.2",
    "failed": {"app": "0123abcd"},
    "failed_actions": {"app": "start"},
    "drbd_states": {"app": ["Primary", "SyncSource", "UpToDate", "Inconsistent", "", 74]},
}
OCF_META_DATA = b"""<?xml version="1.0"?>
<!DOCTYPE resource-agent SYSTEM "ra-api-1.dtd">
<resource-agent name="db" version="1.0">
<parameters>
<parameter name="pid" required="1"><shortdesc lang="en">PID file</shortdesc>
<content type="string" default="/run/db.pid"/></parameter>
</parameters>
<actions>
<action name="start" timeout="20s"/>
<action name="promote" timeout="2m"/>
<action name="monitor" depth="0" interval="10s" timeout="20"/>
<action name="monitor" depth="10" interval="1h" timeout="500ms" role="Promoted"/>
</actions>
</resource-agent>
"""
FENCE_META_DATA = b"""<?xml version="1.0" ?>
<resource-agent name="fence_ipmilan" shortdesc="Fence agent for IPMI">
<symlink name="fence_ilo3" shortdesc="Fence agent for HP iLO3"/>
<parameters>
<parameter name="action" unique="0" required="1">
<getopt mixed="-o, --action=[action]"/>
<content type="select" default="reboot"><option value="off"/></content>
<shortdesc lang="en">Fencing action</shortdesc>
</parameter>
</parameters>
<actions>
<action name="on" automatic="0"/>
<action name="monitor"/>
</actions>
</resource-agent>
"""
AGENT_OUTPUTS = (
    b"app is running.\n",
    b"app is not running\nERROR: login with password=hunter2 failed\n",
    b"ocf-exit-reason:cannot use hunter2\n",
    b"Id=app.service\nActiveState=active\nSubState=running\nSlice=a-b.slice\nControlGroup=\n",
    b"0exists device volume:0 size:8\nexists peer-device volume:0 replication:SyncTarget\n",
)


def payloads():
    """Whatever a peer sends, the runner can decide, store its record and report to the node."""
    mutate = JsonMutator(NOTE)

    def make(rng):
        text = mutate(rng)
        if rng.random() < 0.1:  # text that does not compress
            text = text.replace(b"upgrade", rng.randbytes(rng.randrange(5000)).hex().encode())
        return rng.choice((b"", b"holders 0123456789abcdef 7 ")) + text

    def judge(data):
        found = payload.read(data.decode(errors="replace"))
        if found is None:
            return PAST if b"{" in data else REFUSED
        assert payload.read(found.text) == found
        for epoch, coordinator in ((7, "a"), (0, "b")):
            planner = ServicePlanner(
                "a",
                "10.0.0.1",
                [ServiceState(service("app"), 0)],
                payload.ServicesPayload(),
                has_fence=True,
            )
            planner.fencing.strays.runner_id = "1"
            peers = (payload.RunnerPeer("b", found),)
            planner.observe(
                payload.RunnerInputs(epoch, coordinator, peers, Weights({"a": 1, "b": 1}), "a"),
                1000,
            )
            planner.decide()
            own = summary.payload_of(planner, 0)
            assert len(own.text) < NOTE_MAX
            parse_body(pack_request("q", summary.status_of(planner, own, 0, {}))[5:])
            record = payload.ServicesPayload(orders=own.orders, holders=own.holders).text.encode()
            if len(record) > 1000:
                slot_format.encode(1, zlib.compress(record), bytes(32), "a")
        return VALID

    return Target("service-notes", make, judge, 60, 10, memory_max=512 << 10, share=0.25)


def agent_meta_data():
    """Only ValueError is raised, and all values are ones that the configuration would accept."""
    times = (b"0", b"-1", b"1ms", b"0.5s", b"999999999h", b"9" * 5000, b"1us", b"\xd9\xa3", b"")
    markup = (b"&amp;", b"&x;", b"&#0;", b"<![CDATA[", b"<a>" * 300, b"<a/>" * 100, b"\xff")
    pattern = rb'(?<=")[\w./]*(?=")|(?<=>)[\w ]+(?=<)'
    samples = [pieces_sample(text, pattern) for text in (OCF_META_DATA, FENCE_META_DATA)]

    def judge(data):
        try:
            found = metadata.read(data.decode(errors="replace"))
        except ValueError as error:
            brief(str(error), 300)
            return PAST if b"</resource-agent>" in data else REFUSED
        assert all(0 <= ms <= metadata.TIME_MAX_MS for ms in found.timeouts_ms.values())
        assert all(level >= 0 for level in found.monitors)
        return VALID

    return Target("meta-data", Mutator(samples, times + markup), judge, 70, 30, share=0.5)


def agent_output():
    """A result is one short line without the agent's secrets."""
    pool = (b"not ", b"OK", b"\x1b[2J", b"\r", b"\xff", b"\0", b"=", b" " * 4000, b"not." * 1000)
    mutate = Mutator([pieces_sample(text, rb"\w+") for text in AGENT_OUTPUTS], pool)
    secret = {"params": {"password": "hunter2"}, "secrets": ("password",)}
    plans = [service("app", kind=kind, **secret) for kind in ("ocf", "lsb", "systemd")]

    def make(rng):
        return bytes([rng.choice((0, 0, 1, 3, 7, 8, 190, 255))]) + mutate(rng)

    def judge(data):
        ended = calls.CallExit(data[0] if data else 0, data[1:].decode(errors="replace"), 1)
        for plan in plans:
            result = calls.result_of(plan, "monitor", ended)
            text = brief(StatusText("auto", "").read(ended, result).text, 600)
            assert text.isprintable()
            assert plan.kind == "systemd" or "hunter2" not in text
        unit_cgroup(unit_properties(ended.output))
        assert 0 <= read_state(ended.output).synced_percent <= 100
        return VALID

    # Masking is linear, but the longest inputs have 12 kB and are interpreted three times.
    return Target("agent-output", make, judge, 90, 90, time_max_ns=40_000_000, share=0.5)


def mariadb_replies():
    """No value adds a column, or leaves its place in the statement that resumes the relay log."""
    pool = (b"\t", b"\n", b"\r", b"\\", b"'", b"\0", b"\xff", b"//", b"\nRelay_Log_Pos: 5")
    mutate = Mutator([pieces_sample(b"./relay.000002", rb"\w+")], pool)

    def judge(data):
        for plain, escaped in ((b"\\", rb"\\"), (b"\t", rb"\t"), (b"\n", rb"\n"), (b"\0", rb"\0")):
            data = data.replace(plain, escaped)
        status = mariadb_session.columns_of(b"Relay_Log_Pos\tRelay_Log_File\n4\t%b\n" % data)
        assert status.keys() == {"Relay_Log_Pos", "Relay_Log_File"}
        statement = mariadb.relay_options(status)
        assert SQL_STRING.sub("?", statement) == "RELAY_LOG_FILE = ?, RELAY_LOG_POS = 4"
        return VALID

    return Target("mariadb-replies", mutate, judge, 90, 90, share=0.1)

"""Released versions can read what the store of operator commands sends and writes."""

import subprocess
import sys
from dataclasses import replace

import pytest

from harness.release import RELEASES, V0_1_0, V0_2_0, V0_3_0, V0_4_0, V0_5_0, export
from tests.wire.samples import FULL, largest_store
from watchdog.core.maintenance import WORK_MAX, entries_of, split_for_0_2
from watchdog.core.members.membership import ONLINE_MEMBERS_MAX, MemberEntry, Membership
from watchdog.wire import codec
from watchdog.wire.codec import FRAME_SIZE_MAX
from watchdog.wire.record import pack_commands, pack_work, unpack_commands

pytestmark = pytest.mark.needs("history")

READ_HELLO = (
    "from watchdog.wire.codec import decode; print(len(getattr(decode(data, 'a'), 'work', ())))"
)
READ_FILE = "from watchdog.wire.work import unpack_work; print(len(unpack_work(data, 0)))"
READ_COMMANDS = "import watchdog.wire.{} as m; print(len(m.unpack_commands(data, 0)))"


def count_entries(commit, code, data, directory):
    """Run `code` with the modules of a release, and return the number that it prints."""
    export(commit, directory)
    argv = [sys.executable, "-c", f"import sys; data = sys.stdin.buffer.read(); {code}"]
    return int(subprocess.check_output(argv, input=data, cwd=directory))


@pytest.mark.parametrize(
    ("commit", "count"), [(V0_1_0, 0), *((one.commit, WORK_MAX) for one in RELEASES.values())]
)
def test_a_release_accepts_the_largest_hello(commit, count, tmp_path):
    entries = tuple(MemberEntry(f"{n:063}", "fd00::1", 9000, 1) for n in range(ONLINE_MEMBERS_MAX))
    names = tuple(entry.name for entry in entries)
    work, commands = split_for_0_2(largest_store())
    hello = replace(
        FULL[0],
        verdicts=names,
        alarms=names,
        left_out=names,
        config_digests=tuple((name, bytes(32)) for name in names),
        claimants=(bytes(22),) * 16,
        foreign=(bytes(22),) * 16,
        membership=Membership(1, 1, 1, entries, entries),
        payload="x" * 256,
        payload_rest=(bytes(1024),) * 16,
        work=work,
        commands=commands,
    )
    payload = codec.encode(hello)
    assert len(payload) <= FRAME_SIZE_MAX
    assert len(entries_of(codec.decode(payload, "a"))) == len(largest_store())
    assert count_entries(commit, READ_HELLO, payload, tmp_path / "release") == count


@pytest.mark.parametrize(
    ("commit", "module"), [(V0_3_0, "maintenance"), (V0_4_0, "record"), (V0_5_0, "record")]
)
def test_a_release_reads_the_stored_commands_after_a_downgrade(commit, module, tmp_path):
    payload = pack_commands(largest_store(), 0)
    count = len(unpack_commands(payload, 0))
    code = READ_COMMANDS.format(module)
    assert count_entries(commit, code, payload, tmp_path / "release") == count > WORK_MAX


def test_release_0_2_reads_the_stored_maintenance_after_a_downgrade(tmp_path):
    payload = pack_work(largest_store(), 0)
    assert count_entries(V0_2_0, READ_FILE, payload, tmp_path / "release") == WORK_MAX

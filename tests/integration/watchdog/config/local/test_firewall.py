"""The search for the gate's tables in the rulesets that are loaded at boot."""

import os

import pytest

from watchdog.config.local.firewall import inspect_firewall
from watchdog.system.file_checks import stamps_of

GATE = "table netdev quorumdog_0123456789ab {\n}\n"
DROP_IN = "systemd/system/nftables.service.d/own.conf"


def write(etc, files):
    for name, text in files.items():
        (etc / name).parent.mkdir(parents=True, exist_ok=True)
        (etc / name).write_text(text.replace("ETC", str(etc)))


@pytest.mark.parametrize(
    ("others", "saved"),
    [
        ({}, "nftables.conf"),
        ({}, "sysconfig/nftables.conf"),
        ({"sysconfig/nftables.conf": 'include "ETC/nftables/main.nft"'}, "nftables/main.nft"),
        (
            {"nftables.conf": 'flush ruleset; include "rules/*.nft"', "rules/a.nft": ""},
            "rules/b.nft",
        ),
        ({"nftables.conf": 'include "a"', "a": 'include "nftables.conf"\ninclude "b"'}, "b"),
        ({DROP_IN: "ExecStart=/usr/sbin/nft -f ETC/own.nft"}, "own.nft"),
    ],
)
def test_saving_the_gate_changes_a_watched_path_and_is_found(others, saved, tmp_path):
    write(tmp_path, others)
    os.utime((tmp_path / saved).parent if "rules" in saved else tmp_path, (0, 0))
    before = inspect_firewall(str(tmp_path))
    assert not before.with_gate
    write(tmp_path, {saved: GATE})
    assert stamps_of(before.stamps) != before.stamps
    assert inspect_firewall(str(tmp_path)).with_gate == [str(tmp_path / saved)]


@pytest.mark.parametrize(
    "text",
    [
        '#include "backup"',
        f"# {GATE}",
        "delete table inet quorumdog_0123456789ab",
        "table inet quorumdog_ports {\n}",
        'include "hidden/*"',
        'include "fifo"\ninclude "loop"\ninclude "hidden"\ninclude "a\0"',
    ],
)
def test_a_boot_ruleset_without_quorumdogs_tables_raises_no_alarm(text, tmp_path):
    write(tmp_path, {"nftables.conf": text, "backup": GATE, "hidden/.old": GATE})
    os.mkfifo(tmp_path / "fifo")
    (tmp_path / "loop").symlink_to("loop")
    assert not inspect_firewall(str(tmp_path)).with_gate

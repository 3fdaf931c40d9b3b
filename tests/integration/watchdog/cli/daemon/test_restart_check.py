"""The check of whether a running daemon could restart with the files now on disk."""

import os
import re
from pathlib import Path

import pytest

from tests.integration.watchdog.cli.daemon.test_reload_reader import started
from tests.unit.watchdog.cli.runs import configured
from watchdog.cli.daemon import restart_check
from watchdog.cli.daemon.restart_check import inspect_files
from watchdog.conditions import catalog, occurrence
from watchdog.config.local.firewall import FirewallFiles
from watchdog.status import findings as status_findings
from watchdog.system.file_checks import stamps_of
from watchdog.wire.keyring import key_of


def test_a_valid_edit_is_no_error_even_if_a_reload_would_refuse_it(tmp_path):
    running = started(tmp_path)
    file, key = configured(tmp_path, 'de_escalation = "/bin/true"'), tmp_path / "authkey"
    report = inspect_files(running)
    number = key_of(key.read_bytes(), bytes.fromhex(running["cluster_id"])).number
    assert report["findings"] == ("", "", number)
    assert report["stamps"] == stamps_of([file, str(key)])
    assert not report["depends_on_host"]


@pytest.mark.parametrize(
    ("more", "words", "depends_on_host"),
    [
        ("SECRET SECRET", "has a syntax error", False),
        ('[check.db]\ncommand = "mysql -pSECRET"', "has an invalid setting", False),
        ('[ipc]\ngroup = "no-such-group"', "cannot be used on this machine", True),
        ('[ipc]\nauthkey_file = "/no/such"', "cannot be used on this machine", True),
    ],
)
def test_an_error_is_located_but_not_quoted(tmp_path, more, words, depends_on_host):
    running = started(tmp_path)
    file = configured(tmp_path, more)
    report = inspect_files(running)
    error = report["findings"].config_error
    assert error.startswith(f"{file}:")
    assert words in error
    assert "SECRET" not in error
    assert (report["findings"].key_error, report["depends_on_host"]) == ("", depends_on_host)


def test_a_missing_file_a_fifo_and_a_file_without_this_node_are_errors(tmp_path):
    running, file = started(tmp_path), tmp_path / "quorumdog.conf"
    file.write_text(file.read_text().replace("b = {", "c = {"))
    assert "b, is not in [nodes]" in inspect_files(running)["findings"].config_error
    file.unlink()
    assert "No such file" in inspect_files(running)["findings"].config_error
    os.mkfifo(file)
    assert "is not a regular file" in inspect_files(running)["findings"].config_error


@pytest.mark.parametrize(
    ("damage", "remedy"),
    [
        (Path.unlink, "quorumdog key save"),
        (lambda key: key.write_bytes(b""), "quorumdog key save"),
        (lambda key: key.chmod(0o644), "chmod 600"),
    ],
)
def test_a_bad_key_file_is_reported_apart_from_the_configuration(tmp_path, damage, remedy):
    running = started(tmp_path)
    damage(tmp_path / "authkey")
    findings = inspect_files(running)["findings"]
    assert (findings.config_error, findings.key_id) == ("", 0)
    assert remedy in findings.key_error
    (tmp_path / "quorumdog.conf").write_text("[")
    assert inspect_files(running)["findings"].key_error == findings.key_error


def shown(report):
    (found,) = occurrence.decode_all(report["occurrences"])
    problem = status_findings.problem("b", catalog.CONDITIONS[found.code], "ignored", found)
    return str(problem.text), problem.remedy


def test_the_error_of_a_key_file_is_reported_with_its_fields(tmp_path):
    running, key = started(tmp_path), tmp_path / "authkey"
    key.chmod(0o644)
    report = inspect_files(running)
    cause = f"the authkey {key} has mode 0644, which lets others read or replace it"
    assert report["findings"].key_error == f"{cause}; run: chmod 600 {key}"
    assert shown(report) == (
        f"the key file of b would not survive a restart: {cause}",
        f"on b, run: chmod 600 {key}",
    )


def test_the_name_of_a_firewall_file_is_not_reworded(tmp_path, monkeypatch):
    monkeypatch.setattr(restart_check, "inspect_firewall", lambda: FirewallFiles(["/a here; see"]))
    report = inspect_files(started(tmp_path))
    cause = (
        "/a here; see contains quorumdog's tables, so the firewall may not load at the next boot"
    )
    remedy = "`quorumdog check` shows how to remove them"
    assert report["firewall_alarm"] == f"{cause}; {remedy}"
    assert shown(report) == (f"on b, {cause}", remedy)


def test_a_mistyped_address_of_this_node_is_an_error(tmp_path):
    running, file = started(tmp_path), tmp_path / "quorumdog.conf"
    text = re.sub(r'address = "127\.0\.0\.', 'address = "198.51.100.', file.read_text())
    file.write_text(text)
    assert (
        "does not have the address 198.51.100." in inspect_files(running)["findings"].config_error
    )

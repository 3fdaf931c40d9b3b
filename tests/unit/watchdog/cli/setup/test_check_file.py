"""`check`: errors, warnings, the time budget, and four exit codes.

`check --json`: the facts of the text output, with the same exit codes.
"""

import json
import os
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.unit.watchdog.cli.runs import KEY, configured, run
from tests.unit.watchdog.cli.setup.test_data_files import write_state
from watchdog.cli.setup import check_file

FIELDS = "schema ok file exit_code errors warnings notices not_checked cluster budget"


def check_as_json(file, *more):
    result = run("check", "--json", "--config", file, "--node", "a", *more)
    body = json.loads(result.output)
    assert list(body) == FIELDS.split()
    assert (body["exit_code"], body["ok"]) == (result.exit_code, result.exit_code == 0)
    return body


def test_a_valid_file_has_the_figures_of_the_text(tmp_path):
    file = configured(tmp_path)
    body, text = check_as_json(file), run("check", "--config", file, "--node", "a", "-v").output
    assert body["ok"]
    assert body["cluster"].pop("key_fingerprint") in text
    assert body["cluster"] == {
        "name": "c",
        "nodes": ["a", "b", "w"],
        "two_node": None,
        "local_node": "a",
        "quorum_weight": 2,
        "total_weight": 3,
    }
    best, typical, worst = (
        body["budget"][f"failover_{x}_ms"] for x in ("best", "typical", "worst")
    )
    assert best < typical < worst == pytest.approx(1850, abs=5)
    assert all(line in text for line in body["budget"]["explanation"])


def test_errors_have_their_location_and_remedy(tmp_path):
    file = configured(tmp_path, 'ordr = "vip-first"\nuser = 5\n')
    body = check_as_json(file)
    assert (body["exit_code"], body["cluster"], body["budget"]) == (2, None, None)
    assert [error["where"] for error in body["errors"]] == [f"{file}:12", f"{file}:13"]
    assert list(body["errors"][0]) == ["where", "what", "why", "hint"]
    assert "`order`" in body["errors"][0]["hint"]


def test_a_missing_file_is_reported_as_json_too(tmp_path):
    body = check_as_json(f"{tmp_path}/none.conf")
    assert body["exit_code"] == 3
    assert "cannot be read" in body["errors"][0]["what"]


def test_a_warning_fails_only_with_strict(tmp_path):
    file = configured(tmp_path, 'de_escalation_timeout = "1s"\n')
    assert check_as_json(file)["ok"]
    body = check_as_json(file, "--strict")
    assert body["exit_code"] == 1
    assert "has no effect" in body["warnings"][0]["what"]


def test_json_is_refused_for_a_subcommand_that_would_ignore_it():
    result = run("check", "--json", "reset", "x")
    assert result.exit_code == 2
    assert "--json applies to `check` alone" in result.stderr


def check(file: str, *more: str) -> tuple[int, str]:
    """Return exit code and output of `check` for node a."""
    result = run("check", "--config", file, "--node", "a", *more)
    return result.exit_code, result.output


def test_good_file_is_ok_and_gets_its_time_budget(tmp_path: Path) -> None:
    """The exit code is 0, and the output has the most important times."""
    code, output = check(configured(tmp_path), "--verbose")
    assert code == 0
    assert "ok (3 nodes, quorum 2 of 3, this is a)" in output
    assert "time budget (timing default, scheduling normal):" in output
    assert "1.85 s at worst" in output
    assert 'scheduling class: "normal"; this process may use it' in output
    assert "warning" not in output


def test_the_time_budget_is_one_line_by_default(tmp_path: Path) -> None:
    assert check(configured(tmp_path))[1].splitlines()[-1:] == [
        "time budget: after a silent failure, the VIP is back in 1.85 s at worst (see --verbose)"
    ]


def test_all_errors_are_printed_with_their_lines(tmp_path: Path) -> None:
    code, output = check(configured(tmp_path, 'order = "both"\nuser = 5\n[nodez]\n'))
    assert code == 2
    for line, text in [
        (12, "`hooks.order` must be one of"),
        (13, "needs a string"),
        (14, "[nodez]"),
    ]:
        assert f"quorumdog.conf:{line}: " in output
        assert text in output
    assert output.endswith("3 errors\n")
    assert "time budget" not in output


def test_unreadable_file_has_an_exit_code_of_its_own(tmp_path: Path) -> None:
    """A script can distinguish a missing file from a wrong one."""
    code, output = check(f"{tmp_path}/none.conf")
    assert code == 3
    assert "cannot be read: No such file" in output


def test_warnings_change_the_exit_code_only_with_strict(tmp_path: Path) -> None:
    """With `--strict` a warning changes the exit code."""
    file = configured(tmp_path, 'de_escalation_timeout = "1s"\n')
    code, output = check(file)
    assert code == 0
    assert f"warning: {file}:12: `hooks.de_escalation_timeout` has no effect" in output
    assert check(file, "--strict")[0] == 1
    assert check(configured(tmp_path), "--strict")[0] == 0


def test_weak_key_is_an_error(tmp_path: Path) -> None:
    """`run` would refuse it, so `check` must do so too."""
    code, output = check(configured(tmp_path, key=b"x" * 40))
    assert code == 2
    assert "is text or a pattern" in output


def test_fingerprint_of_the_key_is_printed_to_be_compared(tmp_path: Path) -> None:
    """The fingerprint depends on the key, not on the format of its file."""
    code, output = check(configured(tmp_path))
    assert code == 0
    assert "\nauthkey: fingerprint e1d7-6462, which must match on every node" in output
    assert "e1d7-6462" in check(configured(tmp_path, key=KEY.hex().encode() + b"\r\n"))[1]


def test_guessable_key_that_earlier_versions_accepted_is_a_warning(tmp_path: Path) -> None:
    code, output = check(configured(tmp_path, key="passwort passwort grün 1234567890".encode()))
    assert code == 0
    assert "is text, which can be guessed" in output


def test_hook_that_cannot_run_is_a_warning(tmp_path: Path) -> None:
    """The hook may be installed later."""
    code, output = check(configured(tmp_path, 'de_escalation = "/nowhere/x"\n'))
    assert code == 0
    assert "warning: " in output
    assert "the de_escalation hook /nowhere/x cannot be run" in output


def test_flag_replaces_an_option_and_is_reported_in_errors(tmp_path: Path) -> None:
    file = configured(tmp_path)
    assert "0.92 s at worst" not in check(file)[1]
    code, output = check(file, "--set", "cluster.port=0")
    assert code == 2
    assert "flag cluster.port: `cluster.port` must be greater than" in output
    assert check(file, "--set", "cluster.port")[0] == 2


def test_machine_that_is_not_a_node_can_still_check(tmp_path: Path) -> None:
    """Files are often written on another machine; only a misspelled --node is an error."""
    file = configured(tmp_path)
    result = run("check", "--config", file)
    assert result.exit_code == 0
    assert "local node unknown" in result.output
    assert "several nodes have addresses of this machine: a, b, w" in result.output
    wrong = run("check", "--config", file, "--node", "aa")
    assert wrong.exit_code == 2
    assert "there is no node `aa`" in wrong.output


@pytest.mark.parametrize(
    ("timing", "worst"), [("default", "1.85"), ("wan", "8.06"), ("watchdog", "2.57")]
)
def test_budget_follows_the_profile(timing: str, worst: str, tmp_path: Path) -> None:
    """Each profile is tested with the scheduling class that the test may use."""
    _, output = check(configured(tmp_path), "--set", f"cluster.timing={timing}")
    assert f"{worst} s at worst" in output


def edited(folder: Path, old: str, new: str) -> str:
    """Return an edited file, on a machine that has stored the previous members."""
    file = Path(configured(folder))
    write_state(folder)
    file.write_text(file.read_text().replace(old, new))
    return str(file)


def test_member_that_is_not_stored_yet_is_a_warning(tmp_path: Path) -> None:
    """The node would start with the stored members."""
    code, output = check(edited(tmp_path, "b = {", 'd = { address = "127.0.0.4" }\nb = {'))
    assert code == 0
    assert "running with the stored membership" in output
    assert "run --accept-membership" in output


def test_membership_that_run_refuses_is_an_error(tmp_path: Path) -> None:
    """The error is found before a restart of each node has destroyed the quorum."""
    file = edited(tmp_path, "b = {", "c = {")
    code, output = check(file)
    assert code == 2
    assert "b is stored, but not in the file" in output
    assert "run --accept-membership" in output
    assert " ok (" not in output
    assert check(file, "--accept-membership")[0] == 0, "the next step of the change is right"


def test_state_of_another_node_is_an_error(tmp_path: Path) -> None:
    """A renamed node or a copied disk would not start."""
    file = edited(tmp_path, "a = {", "alpha = {")
    result = run("check", "--config", file, "--node", "alpha")
    assert result.exit_code == 2
    assert "state is not this node's: written by node a of cluster" in result.output


def test_a_run_dir_that_is_a_file_and_a_missing_group_are_errors(tmp_path: Path) -> None:
    """Otherwise only the daemon would notice them, at its start."""
    file = configured(tmp_path, '[ipc]\ngroup = "no-such-group-here"\n')
    run_dir = tmp_path / "f"  # a short name, because the path of a socket is limited
    run_dir.touch()
    code, output = check(file, "--set", f"cluster.run_dir={run_dir}")
    assert code == 2
    assert f"{run_dir} is not a directory" in output
    assert "the group no-such-group-here does not exist on this machine" in output


@pytest.mark.needs("other_users")
def test_a_normal_user_sees_which_parts_were_not_checked() -> None:
    """The author of a file need not be root, but only the daemon may read the stored state."""
    with TemporaryDirectory() as place:
        folder = Path(place)
        folder.chmod(0o755)
        file = configured(folder)
        Path(file).chmod(0o644)
        (folder / "data").mkdir(mode=0o700)
        write_state(folder / "data")
        check(file)  # this loads modules and codecs, which that user may be unable to read
        os.seteuid(65534)
        try:
            code, output = check(file, "--set", f"cluster.data_dir={folder}/data")
        finally:
            os.seteuid(0)
    assert code == 0
    assert "not checked: the authkey, which this user may not read; run it as root" in output
    assert f"not checked: the stored membership: uid 65534 may not read {place}/data" in output


def test_interface_that_this_machine_lacks_is_a_warning(tmp_path: Path, monkeypatch) -> None:
    """The problem is found now, not at the first election; a witness needs no interface."""
    monkeypatch.setattr("watchdog.cli.setup.kernel.has_capability", lambda _: True)
    vip = '[vip.v]\naddress = "127.9.9.9/32"\ninterface = "nosuch0"\n'
    file = configured(tmp_path, vip)
    code, output = check(file, "--strict")
    assert code == 1
    assert f"warning: {file}:14: this machine has no interface nosuch0" in output
    assert "available: " in output
    assert "nosuch0" not in check(configured(tmp_path, vip.replace("nosuch0", "lo")))[1]
    assert (
        "nosuch0" not in run("check", "--config", configured(tmp_path, vip), "--node", "w").output
    )


def test_device_that_this_machine_lacks_is_a_warning(tmp_path: Path) -> None:
    """The node would refuse to start; a witness needs no device."""
    file = configured(tmp_path)
    more = ("--set", "cluster.timing=watchdog", "--set", "cluster.watchdog_device=/nowhere/dog")
    assert "/nowhere/dog cannot be used: no such file" in check(file, *more)[1]
    witness = run("check", "--config", file, "--node", "w", *more)
    assert "cannot be used" not in witness.output


def test_program_of_a_check_that_cannot_run_is_a_warning(tmp_path: Path) -> None:
    code, output = check(configured(tmp_path, '[check.x]\ncommand = "/nowhere/x"\n'), "-v")
    assert code == 0
    assert "[check.x] command /nowhere/x cannot be run" in output
    assert "  check x: DOWN by command within 11 s; then release" in output


def test_what_the_running_keeper_warns_of_is_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Being a standby is the usual reason for ineligibility, so it is not reported."""
    two = "PostgreSQL: two primaries run, on b and on a, which leads"
    node = {"name": "b", "rtt_ms": None, "reason": "PostgreSQL: a standby of a"}
    body = {"nodes": [node], "warnings": [two, "another one"], "postgresql": None}
    monkeypatch.setattr(check_file, "call", lambda *_, **__: body)
    output = check(configured(tmp_path))[1]
    assert two in " ".join(output.split())
    assert "a standby of a" not in output
    assert "another one" not in output


def test_the_running_daemon_is_asked_with_the_key_of_its_socket(tmp_path, monkeypatch):
    file, keys = tmp_path / "ipc.key", []
    file.touch(mode=0o600)
    file.write_text("a key of the control socket\n")
    monkeypatch.setattr(check_file, "call", lambda *_, key=None, **__: keys.append(key) or {})
    check(configured(tmp_path, f'[ipc]\nauthkey_file = "{file}"\n'))
    assert keys == ["a key of the control socket"]


def test_advice_for_postgresql_is_printed_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    facts = {"role": "standby", "advice": ["raise max_connections"]}
    body = {"nodes": [], "warnings": ["PostgreSQL: raise max_connections"], "postgresql": facts}
    monkeypatch.setattr(check_file, "call", lambda *_, **__: body)
    assert " ".join(check(configured(tmp_path))[1].split()).count("raise max_connections") == 1


def test_ordering_a_service_after_postgresql_is_refused_with_an_explanation(tmp_path: Path) -> None:
    service = '[service.pool]\nagent = "systemd:pgbouncer.service"\nafter = ["postgresql"]\n'
    code, output = check(configured(tmp_path, service))
    assert code == 2
    assert "services always start after PostgreSQL" in " ".join(output.split())

"""After `quorumdog accept` a normal restart acts like `run --accept-membership`."""

import json
from pathlib import Path

from tests.unit.watchdog.cli.runs import configured, run
from tests.unit.watchdog.cli.setup.test_data_files import write_state
from watchdog.cli.daemon.make_plan import plan_or_exit

DELTA = 'd = { address = "127.0.0.4" }\nb = {'


def edited(folder: Path) -> Path:
    """Return a file with one node more than this machine has stored."""
    file = Path(configured(folder))
    write_state(folder)
    file.write_text(file.read_text().replace("b = {", DELTA))
    return file


def accepts(file: Path) -> bool:
    """True if the next start would use the members in the file."""
    plan, _ = plan_or_exit(str(file), "a")
    return bool(plan["node_process"]["accept_membership"])


def test_the_next_start_uses_the_configured_members(tmp_path: Path) -> None:
    """The output lists the changes."""
    file = edited(tmp_path)
    assert not accepts(file)
    result = run("accept", "--config", str(file), "--node", "a")
    assert result.exit_code == 0
    assert result.output.startswith("d is in the file, but not stored\n")
    assert "systemctl restart quorumdog" in result.output
    assert accepts(file)


def test_a_later_edit_must_be_accepted_again(tmp_path: Path) -> None:
    """A file that was copied by mistake must not create another quorum."""
    file = edited(tmp_path)
    run("accept", "--config", str(file), "--node", "a")
    file.write_text(file.read_text().replace(DELTA, DELTA.replace("d =", "e =")))
    assert not accepts(file)


def test_accept_writes_nothing_if_the_members_are_unchanged(tmp_path: Path) -> None:
    """A node that has stored nothing needs no `accept` either."""
    file = configured(tmp_path)
    assert "no member list is stored yet" in run("accept", "--config", file, "--node", "a").output
    write_state(tmp_path)
    assert "already in effect" in run("accept", "--config", file, "--node", "a").output
    assert not (tmp_path / "accepted.json").exists()


def test_change_that_run_would_refuse_is_refused_here(tmp_path: Path) -> None:
    """The node would wait for the dropped nodes forever; the message gives an alternative."""
    file = edited(tmp_path)
    text = file.read_text().replace(DELTA, "x = {").replace("w = {", "y = {")
    file.write_text(text)
    result = run("accept", "--config", str(file), "--node", "a")
    assert result.exit_code == 2
    assert "quorumdog form --without b,w" in result.stderr


def test_accept_writes_a_small_file_beside_the_state(tmp_path: Path) -> None:
    """It contains digests of both lists, and no secrets."""
    file = edited(tmp_path)
    run("accept", "--config", str(file), "--node", "a")
    kept = json.loads((tmp_path / "accepted.json").read_text())
    assert set(kept) == {"replaced", "digest", "addresses", "term"}


def test_a_lost_node_that_is_dropped_must_not_come_back(tmp_path: Path) -> None:
    """After the change no node could tell it that it has no vote."""
    file = edited(tmp_path)
    write_state(tmp_path, (("a", 1), ("b", 1), ("w", 0)))
    text = file.read_text()
    file.write_text(text.replace("w = {", "y = {"))
    result = run("accept", "--config", str(file), "--node", "a")
    assert "w can no longer learn that it has lost its vote" in result.output

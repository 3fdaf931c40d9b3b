"""How pid files are located, and when they are trusted."""

import os

import pytest

from watchdog.resources.agents import agent_files


def test_a_pid_file_that_is_older_than_its_process_is_stale(tmp_path) -> None:
    """The number belongs to another process by now."""
    (file := tmp_path / "pid").write_text(f"{os.getpid()}\n")
    assert agent_files.pid_in(str(file)) == os.getpid()
    os.utime(file, (0, 0))
    assert agent_files.pid_in(str(file)) == 0


@pytest.mark.parametrize("text", ["", "x", "1", "-1", "0", "99999999999"])
def test_an_invalid_pid_file_yields_no_pid(text, tmp_path) -> None:
    """A signal to some of these would reach many."""
    (tmp_path / "pid").write_text(text)
    assert agent_files.pid_in(f"{tmp_path}/pid") == 0


def test_the_pid_files_of_the_standard_agents_are_found_automatically(tmp_path) -> None:
    """The pid file is derived from the agent's parameters or configuration."""
    (file := tmp_path / "app").write_text("N=a\nPIDFILE=/run/${N}/$N.pid\n# pid /x;\npid /n.pid;")
    assert agent_files.init_script_pid_file(str(file)) == "/run/a/a.pid"
    assert agent_files.ocf_pid_file("ocf:heartbeat:nginx", {"configfile": str(file)}) == "/n.pid"
    assert (
        agent_files.ocf_pid_file("ocf:heartbeat:redis", {"rundir": "/r", "pidfile_name": "p"})
        == "/r/p"
    )

"""The harness's shortcuts give the same results as the programs that they stand in for."""

import os
import signal
import socket
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from harness import compile_cache, fork_server
from harness.cluster import run_cluster
from harness.fork_server import ForkedNode
from harness.hosts import create_hosts
from harness.postgresql import psql, run_as_owner
from harness.sql_client import run_sql

COUNTS_COMPILATIONS = """
import re, sys
texts = []
sys.addaudithook(lambda event, words: event == "compile" and texts.append(words[0]))
parse = re._parser.parse
re._parser.parse = lambda text, *more: texts.append(text) or parse(text, *more)
from sample import Point, Pair, word
print(len([text for text in texts if "abscissa" in str(text) and "import" not in str(text)]))
print(Point(1), Point(1) == Point(1, 2), Pair(1, 2), word, word.match("ÄB").groupdict())
"""
SAMPLE = """
import collections, dataclasses, re, typing
reference = typing.ForwardRef("abscissa | None").__forward_code__
Point = dataclasses.make_dataclass("Point", ["abscissa", ("y", int, 2)], frozen=True, slots=True)
Pair = collections.namedtuple("Pair", "abscissa y")
word = re.compile("(?P<abscissa>ä)b", re.IGNORECASE)
"""


def test_the_compile_cache_replaces_compilations_and_changes_no_result(tmp_path, monkeypatch):
    venv.create(tmp_path, symlinks=True)
    (site,) = tmp_path.glob("lib/*/site-packages")
    (site / "sample.py").write_text(SAMPLE)
    monkeypatch.setenv("PYTHONPATH", str(site))

    def run():
        command = [tmp_path / "bin/python", "-IB", "-c", COUNTS_COMPILATIONS]
        return subprocess.check_output(command, text=True, stderr=subprocess.STDOUT).splitlines()

    count, result = run()
    assert int(count) >= 4
    with compile_cache.installed(site, ["sample"]):
        assert run() == ["0", result]
        (site / "sample.py").write_text(SAMPLE.replace("abscissa y", "abscissa ordinate"))
        assert run() == ["1", result.replace("Pair(abscissa=1, y", "Pair(abscissa=1, ordinate")]
    assert not list(site.glob(f"{compile_cache.PREFIX}*"))


def test_the_compile_cache_postpones_no_collection_after_a_freeze():
    code = (
        "import gc, harness.compile_cache_hook as hook; usual = gc.get_threshold();"
        "hook.postpone_first_collection(); gc.freeze(); gc.freeze();"
        "assert gc.get_freeze_count() and gc.get_threshold() == usual"
    )
    subprocess.run([sys.executable, "-c", code], check=True)


def _inherited(pid):
    process = Path(f"/proc/{pid}")
    status = (process / "status").read_text().splitlines()
    limits = (process / "limits").read_text().splitlines()
    files = [str(link.readlink()) for link in (process / "fd").iterdir() if int(link.name) < 3]
    return (
        [line for line in status if line.startswith(("Umask", "Cap", "SigIgn", "Uid", "Groups"))],
        [line for line in limits if "file locks" not in line],  # each guardian sets its own
        (process / "ns/net").readlink(),
        sorted(link.name for link in (process / "root/sys/class/net").iterdir()),
        files,
        os.getsid(pid) == pid,
    )


@pytest.mark.parametrize("cgroups", [False, True])
def test_a_forked_daemon_inherits_the_same_as_an_executed_one(monkeypatch, cgroups):
    monkeypatch.setenv(fork_server.VARIABLE, "1")
    with run_cluster(cgroups=cgroups) as cluster:
        cluster.wait_healthy()
        forked = cluster.cluster.running["alpha"]
        assert isinstance(forked, ForkedNode)
        assert forked.wait(0) is None
        inherited = _inherited(forked.pid)
        assert cluster.stop("alpha") == 0
        assert cluster.start("alpha", "--set=cluster.port=x").wait(30) == 2

        monkeypatch.setenv("CHANGED", "1")
        assert not isinstance(cluster.start("alpha"), ForkedNode)
        cluster.wait_healthy()
        assert _inherited(cluster.guardian_pid("alpha")) == inherited
        cluster.kill("beta", "guardian")
        assert cluster.cluster.running["beta"].wait(30) == -signal.SIGKILL


def test_a_forked_command_has_the_output_and_exit_status_of_an_executed_one(monkeypatch):
    with create_hosts() as hosts:
        nodes = hosts.install()
        config = f"--config={nodes.config('alpha')}"

        def results():
            words = ("--version",), ("pause", "--forever", config), ("run", config, "--node=x")
            return [vars(fork_server.run(nodes.command("alpha", *x), timeout=60)) for x in words]

        with monkeypatch.context() as patch:
            patch.delenv(fork_server.VARIABLE, raising=False)
            executed = results()
        assert [one["returncode"] for one in executed] == [0, 3, 2]
        with monkeypatch.context() as patch:
            patch.setenv(fork_server.VARIABLE, "1")
            patch.delattr(subprocess, "run")
            assert results() == executed
            with pytest.raises(subprocess.TimeoutExpired):
                fork_server.run(nodes.command("alpha", "wait", "--healthy", config), timeout=0.5)


def test_the_sql_client_returns_what_psql_prints_and_never_a_partial_result(make_servers):
    servers = make_servers()

    def ask(sql, timeout_s=30):
        with socket.socket() as connection:
            address = f"{servers.address('a')} port={servers.port}"
            return run_sql(connection, address, sql, timeout_s)

    for sql in (
        "select 1 where false",
        "select 'ä', null, true, array[1, 2]",
        "select generate_series(1, 50000)",
        "drop table if exists absent; select 1",
    ):
        printed = run_as_owner(*psql(f"host={servers.address('a')} port={servers.port}", sql))
        assert ask(sql) == servers.ask("a", sql) == printed.strip()
    assert ask("select 1 / n from generate_series(-3, 0) n") is None
    assert ask("create table once (n int unique initially deferred)") == ""
    assert ask("insert into once values (1), (1) returning n") is None  # the commit fails
    with pytest.raises(TimeoutError):
        ask("select pg_sleep(60)", 0.1)
    servers.stop("a")
    assert ask("select 1") is None

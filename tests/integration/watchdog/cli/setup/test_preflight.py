"""`check` and `run` refuse the same machines, with the same messages."""

import fcntl
import socket
from contextlib import ExitStack

import pytest

from tests.integration.ports import free_port
from tests.unit.watchdog.cli.runs import configured, run
from tests.unit.watchdog.cli.setup.test_data_files import write_state
from watchdog.cli.common import clusters
from watchdog.cli.daemon.make_plan import plan_or_exit

pytestmark = pytest.mark.needs("other_users")  # `check` tests these only for root
PORT = free_port()


def lock(path, stack):
    fcntl.flock(stack.enter_context(path.open("w")), fcntl.LOCK_EX)


def take_port(kind, stack, port=0):
    taken = stack.enter_context(socket.socket(socket.AF_INET, kind))
    taken.bind(("127.0.0.1", port))
    return [f"cluster.port={taken.getsockname()[1]}"]


def loose_state(data, _):
    write_state(data)
    (data / "state").chmod(0o666)


def loose_ledger(data, _):
    (data / "guardian.ledger").touch()
    (data / "guardian.ledger").chmod(0o666)


def invalid_certificate(data, _):
    for name in ("ca", "cert", "key"):
        (data / name).touch(mode=0o600)
    return [f"cluster.pki.{name}={data / name}" for name in ("ca", "cert", "key")]


FAULTS = {
    "is a directory, not a file": lambda data, _: (data / "state").mkdir(),
    "is a symbolic link": lambda data, _: (data / "state").symlink_to("authkey"),
    "has mode 0666, so others": loose_state,
    "its mode 0666 lets others": loose_ledger,
    "cannot open the lock": lambda data, _: (data / "node.lock").mkdir(),
    "is not a socket": lambda data, _: (data / f"r/.s.PGPOOLWD_CMD.{PORT}").touch(),
    "authkey is not a directory": lambda data, _: [f"cluster.data_dir={data}/authkey/below"],
    "does not exist on this machine": lambda *_: ["ipc.group=no-such-group-here"],
    "address already in use": lambda _, stack: take_port(socket.SOCK_STREAM, stack),
    "cannot listen on 127.0.0.1": lambda _, stack: take_port(socket.SOCK_DGRAM, stack),
    "with this run directory": lambda data, stack: lock(data / "r/guardian.run.lock", stack),
    "each must be PEM": invalid_certificate,
    "/nowhere/dog cannot be used": lambda *_: [
        "cluster.timing=watchdog",
        "cluster.watchdog_device=/nowhere/dog",
    ],
}
"""A part of the error message, and a function that causes it and may return --set options."""


@pytest.fixture
def data(tmp_path_factory):
    """A directory whose path is short enough for a socket."""
    directory = tmp_path_factory.mktemp("p")
    (directory / "r").mkdir()
    return directory


def check(file, settings):
    return run("check", "--config", file, "--node", "a", *(f"--set={one}" for one in settings))


@pytest.mark.parametrize("words", FAULTS)
def test_check_and_run_report_the_same_errors(data, capsys, words):
    file = configured(data)
    with ExitStack() as stack:
        settings = [f"cluster.run_dir={data}/r", f"cluster.port={PORT}"]
        settings += FAULTS[words](data, stack) or []
        checked = check(file, settings)
        with pytest.raises(SystemExit) as refused:
            plan_or_exit(file, "a", settings)
    assert checked.exit_code == 2
    assert refused.value.code == (1 if "lock" in words or "run directory" in words else 2)
    assert words in checked.stdout
    errors = checked.stdout.splitlines()[:-1]
    assert capsys.readouterr().err.splitlines()[-len(errors) - 1 : -1] == errors


@pytest.mark.parametrize("held", ["guardian.lock", "node.lock"])
def test_the_port_of_this_nodes_own_processes_is_not_an_error(data, held):
    """`check` runs beside the daemon, and `run` kills what a crashed daemon has left."""
    file = configured(data)
    with ExitStack() as stack:
        lock(data / held, stack)
        settings = [f"cluster.run_dir={data}/r", *take_port(socket.SOCK_DGRAM, stack)]
        assert check(file, settings).exit_code == 0
        assert plan_or_exit(file, "a", settings)[0]["node"] == "a"


def test_check_says_that_it_has_not_tested_another_machine(data):
    result = run("check", "--config", configured(data))
    assert "not checked: whether the daemon would start" in result.stdout


def test_check_accepts_a_new_name_and_data_dir_beside_the_daemon_of_the_file(data, monkeypatch):
    """A restart frees the port and the run directory. A second daemon is still refused."""
    file = configured(data)
    with ExitStack() as stack:
        lock(data / "r/guardian.run.lock", stack)
        settings = [f"cluster.run_dir={data}/r", *take_port(socket.SOCK_DGRAM, stack)]
        daemon = clusters.RunningDaemon(str(file), "former", "a", data / "r/socket", None, 0)
        monkeypatch.setattr(clusters, "daemons", lambda: [daemon])
        assert check(file, settings).exit_code == 0
        with pytest.raises(SystemExit):
            plan_or_exit(file, "a", settings)
        daemon = daemon._replace(file=str(data / "other.conf"))
        assert check(file, settings).exit_code == 2

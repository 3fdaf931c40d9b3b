"""The main group (`watchdog.cli`), and the verb `init`.

`init --postgresql` finds the local server, and writes what the later commands need.
"""

import os
import sys
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.unit.watchdog.cli.runs import run
from watchdog.cli.common import clusters
from watchdog.cli.group import VERBS
from watchdog.cli.setup import init as init_module


@pytest.fixture
def tmp_path(tmp_path: Path) -> Path:
    """`init` reads the configurations in sibling directories, so keep those of other tests away."""
    (own := tmp_path / "own").mkdir(mode=0o700)
    return own


def test_help_lists_every_command_with_a_sentence() -> None:
    text = run("--help").output
    positions = [text.index(f"\n  {verb} ") for verb in VERBS]
    assert positions == sorted(positions)
    assert all(sentence in text for _, sentence in VERBS.values())


@pytest.mark.parametrize("verb", VERBS)
def test_every_command_has_a_help_of_its_own(verb: str) -> None:
    result = run(verb, "--help")
    assert result.exit_code == 0
    assert f"{verb} [OPTIONS]" in result.output


def test_version_is_printed() -> None:
    assert run("--version").output.startswith("quorumdog 0.")


def test_misspelled_command_gets_a_suggestion() -> None:
    result = run("statsu")
    assert result.exit_code == 2
    assert "unknown command `statsu`; did you mean `status`?" in result.output
    assert "available commands: init, postgresql, check" in run("xyzzy").output


def init(folder: Path, *more: str) -> tuple[int, str]:
    """Return exit code and output of `init` for three nodes."""
    nodes = "a=10.0.0.11,b=10.0.0.12,c=10.0.0.13"
    words = [] if "--nodes" in more else ["--nodes", nodes]
    result = run("init", *words, "--dir", str(folder), *more)
    return result.exit_code, result.output


def test_init_writes_a_file_that_check_accepts(tmp_path: Path) -> None:
    """Other users cannot read the key."""
    code, output = init(tmp_path / "new", "--vip", "10.0.0.100/24@eth0", "--witness", "c")
    assert code == 0
    assert "next steps:" in output
    file, key = tmp_path / "new/quorumdog.conf", tmp_path / "new/authkey"
    assert run("check", "--config", str(file), "--node", "a").exit_code == 0
    assert len(key.read_bytes()) == 32
    assert key.stat().st_mode & 0o777 == 0o600
    data = tomllib.loads(file.read_text())
    assert data["nodes"]["c"] == {"address": "10.0.0.13", "role": "witness"}
    assert data["nodes"]["a"]["priority"] > data["nodes"]["b"]["priority"]
    assert data["vip"]["vip1"] == {"address": "10.0.0.100/24", "interface": "eth0"}


@pytest.fixture
def etc(tmp_path, monkeypatch):
    monkeypatch.setattr(clusters, "DIRECTORY", tmp_path / "quorumdog")
    return tmp_path


@pytest.mark.parametrize(
    ("directory", "text", "is_mentioned"),
    [
        ("sysusers.d", "u quorumdog -\n", False),
        ("quorumdog.bak", '[cluster]\nname = "main"\n', True),
        ("backup", '[cluster]\nname = "old"\n', True),
    ],
)
def test_init_keeps_the_directories_that_the_unit_may_write_to(directory, text, is_mentioned, etc):
    (etc / directory).mkdir()
    (etc / directory / "quorumdog.conf").write_text(text)
    code, output = init(etc / "quorumdog")
    assert (code, directory in output) == (0, is_mentioned)
    cluster = tomllib.loads((etc / "quorumdog/quorumdog.conf").read_text())["cluster"]
    assert not cluster.keys() & {"port", "data_dir", "run_dir"}


def test_init_refuses_the_directories_of_a_running_daemon(etc, monkeypatch):
    assert init(etc / "other")[0] == 0
    daemon = clusters.RunningDaemon(str(etc / "other/quorumdog.conf"), "main", "a", etc, None, 0)
    monkeypatch.setattr(clusters, "daemons", lambda: [daemon])
    code, output = init(etc / "quorumdog")
    assert (code, daemon.file in output) == (1, True)
    assert not (etc / "quorumdog").exists()


def test_init_prints_the_next_steps(tmp_path: Path) -> None:
    _, output = init(tmp_path)
    assert f"scp -p {tmp_path}/quorumdog.conf {tmp_path}/authkey root@10.0.0.12:" in output
    assert f"quorumdog check --config {tmp_path}/quorumdog.conf" in output


@pytest.mark.parametrize("existing", ["quorumdog.conf", "authkey"])
def test_init_overwrites_nothing(existing: str, tmp_path: Path) -> None:
    """A new key would exclude a node from its cluster."""
    (tmp_path / existing).write_text("precious")
    code, output = init(tmp_path)
    assert code == 1
    assert f"{existing} already exists and will not be overwritten" in output
    assert (tmp_path / existing).read_text() == "precious"
    assert len(list(tmp_path.iterdir())) == 1


def test_init_of_two_nodes_warns_and_names_a_tie_breaker(tmp_path: Path) -> None:
    """Without a tie-breaker the loss of either node would stop the service."""
    code, output = init(tmp_path, "--nodes", "a=10.0.0.11,b=10.0.0.12")
    assert code == 0
    assert "there is no failover from a" in output
    assert 'tie_breaker = "a"' in (tmp_path / "quorumdog.conf").read_text()


def test_init_writes_the_device_that_the_profile_is_made_for(tmp_path: Path) -> None:
    """Without the device the profile would only be slower."""
    code, output = init(tmp_path, "--timing", "watchdog")
    assert code == 0
    assert "there is none" not in output
    data = tomllib.loads((tmp_path / "quorumdog.conf").read_text())
    assert data["cluster"]["watchdog_device"] == "/dev/watchdog"


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (["--nodes", "a"], "write NAME=ADDRESS"),
        (["--nodes", "a=10.0.0.1,,b=10.0.0.2"], "write NAME=ADDRESS"),
        (["--nodes", "a=10.0.0.1,a=10.0.0.2"], "names a twice"),
        (["--nodes", "a=x"], "is not an IP address: 'x'"),
        (["--nodes", "A=10.0.0.1"], "is not a valid name: 'A'"),
        (["--witness", "z"], "it must be one of --nodes: a, b, c"),
        (["--vip", "10.0.0.9/24"], "write ADDRESS/PREFIX@INTERFACE"),
        (["--vip", "10.0.0.9@eth0"], "has no prefix length"),
        (["--vip", "10.0.0.11/24@eth0"], "is already the address of [nodes.a]"),
        (["--name", 'a"b'], "is not valid TOML"),
        (["--timing", "fast", "--timing", "wan"], "given as fast and as wan"),
        (["--nodes", "a=10.0.0.1", "b=10.0.0.1"], "is already the address of [nodes.a]"),
        (["--nodes", "A=10.0.0.1"], "write it in lower case: a=10.0.0.1"),
        (["--nodes", " , "], "names no node"),
        (["--vip", "10.0.0.9"], "write ADDRESS/PREFIX@INTERFACE; no interface here is in its"),
        (["--timing", "quick"], "is not one of 'default', 'fast', 'extreme'"),
    ],
    ids=str,
)
def test_init_writes_nothing_when_something_is_wrong(
    words: list[str], sentence: str, tmp_path: Path
) -> None:
    code, output = init(tmp_path / "new", *words)
    assert code == 2
    assert sentence in output
    assert not (tmp_path / "new").exists()


def test_init_keeps_a_dot_in_a_name(tmp_path: Path) -> None:
    """Without quotes a dot would start a new table in TOML."""
    code, _ = init(tmp_path, "--nodes", "db.one=10.0.0.11,db.two=10.0.0.12,db.three=10.0.0.13")
    assert code == 0
    assert "db.two" in tomllib.loads((tmp_path / "quorumdog.conf").read_text())["nodes"]


def test_hints_that_init_writes_work_unchanged(tmp_path: Path) -> None:
    """Without the comment signs they are a valid check and a valid health port."""
    init(tmp_path)
    file = tmp_path / "quorumdog.conf"
    file.write_text(file.read_text().replace("\n#", "\n"))
    text = file.read_text().replace(" What must", "# What must")
    file.write_text(text)
    result = run("check", "--config", str(file), "--node", "a", "--verbose")
    assert result.exit_code == 0, result.output
    assert "check haproxy: DOWN by process at once" in result.output


@pytest.mark.parametrize(
    "words",
    [
        ["a=10.0.0.11", "--nodes", "b=10.0.0.12", "--nodes", "c=10.0.0.13"],
        ["a=10.0.0.11,", "b=10.0.0.12,", "c=10.0.0.13"],
        ["a=10.0.0.11", "b=10.0.0.12", "c=10.0.0.13"],
        ["a = 10.0.0.11 , b=10.0.0.12", ",c=10.0.0.13"],
    ],
    ids=str,
)
def test_nodes_may_be_listed_in_every_way_that_people_use(words: list[str], tmp_path: Path) -> None:
    """Otherwise only the last node would be used, and the cluster would have no failover."""
    code, output = init(tmp_path, "--nodes", *words, "--witness", "b", "--witness", "c")
    assert code == 0, output
    nodes = tomllib.loads((tmp_path / "quorumdog.conf").read_text())["nodes"]
    assert list(nodes) == ["a", "b", "c"]
    assert [node.get("role") for node in nodes.values()] == [None, "witness", "witness"]


def test_a_vip_without_an_interface_gets_the_one_in_its_network(tmp_path: Path) -> None:
    """The prefix is added too. The test uses loopback, which every machine has."""
    code, output = init(tmp_path, "--vip", "127.1.2.3/8,", "127.1.2.4", "--vip", "127.1.2.5/8@lo")
    assert code == 0, output
    vips = tomllib.loads((tmp_path / "quorumdog.conf").read_text())["vip"]
    assert [vip["address"] for vip in vips.values()] == [
        "127.1.2.3/8",
        "127.1.2.4/8",
        "127.1.2.5/8",
    ]
    assert {vip["interface"] for vip in vips.values()} == {"lo"}


def test_a_second_cluster_gets_ports_and_directories_of_its_own(tmp_path: Path) -> None:
    """Two daemons cannot share any of them."""
    own = []
    for name in ("one", "two", "three"):
        code, output = init(tmp_path / name, "--name", name)
        assert code == 0, output
        data = tomllib.loads((tmp_path / name / "quorumdog.conf").read_text())
        cluster = {"port": 9000, "data_dir": "/var/lib/quorumdog", "run_dir": "/run/quorumdog"}
        cluster |= data["cluster"]
        own.append([cluster["port"], cluster["data_dir"], cluster["run_dir"]])
        assert "lifecheck" not in data
        own[-1].append((tmp_path / name / "quorumdog.conf").read_text().splitlines()[-1])
        assert f"port {cluster['port']} (TCP and UDP)" in output
    assert all(len(set(values)) == 3 for values in zip(*own, strict=True)), own


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("/usr/lib/postgresql/15/bin/postgres -D", "postgres"),
        ("nginx: worker process", "nginx"),
        ('/opt/Änderung "x" \\n', "service"),
    ],
)
def test_init_writes_a_first_check(command: str, name: str, tmp_path: Path) -> None:
    """The command line may contain any characters that `ps` shows."""
    code, output = init(tmp_path, "--watch", command)
    assert code == 0, output
    assert "notice:" not in output
    data = tomllib.loads((tmp_path / "quorumdog.conf").read_text(encoding="utf-8"))
    assert data["check"] == {name: {"process": command}}


def test_init_without_a_check_prints_a_notice(tmp_path: Path) -> None:
    _, output = init(tmp_path)
    assert output.count("notice:") == 1
    assert "nothing watches the service" in output
    assert init(tmp_path / "new", "--watch", " ")[0] == 2


def test_a_failed_init_leaves_no_files(tmp_path: Path) -> None:
    """An incomplete configuration would block the next attempt."""
    (tmp_path / "file").touch()
    code, output = init(tmp_path / "file" / "new")
    assert code == 1
    assert f"{tmp_path}/file is not a directory" in output


@contextmanager
def somebody() -> Iterator[None]:
    """Switch to a normal user for a while; needs root."""
    os.setresuid(12345, 12345, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)


@pytest.mark.needs("other_users")
def test_a_user_without_privileges_gets_the_command_for_root(tmp_path: Path) -> None:
    init(tmp_path / "first")  # imports all modules first: they may be in a home directory
    (tmp_path / "first" / "quorumdog.conf").unlink()
    with somebody():
        code, output = init(tmp_path / "new")
    assert code == 1, output
    assert "is not writable; nothing was changed" in output
    assert "sudo " in output or "as root: " in output
    assert not (tmp_path / "new").exists()


PAIR = ("--nodes", "a=10.0.0.11,b=10.0.0.12", "--vip", "10.0.0.100/24@eth0")


def test_init_of_two_nodes_explains_the_modes(tmp_path: Path) -> None:
    _, output = init(tmp_path, *PAIR)
    assert all(f"--two-node {mode}" in output for mode in ("manual", "fence", "gateway"))


@pytest.mark.parametrize(
    ("words", "written"),
    [
        ("manual", {}),
        ("gateway --gateway 10.0.0.1,10.0.0.2", {"gateway": ["10.0.0.1", "10.0.0.2"]}),
        ("fence --fence /sbin/fence_apc --gateway 10.0.0.1", {"fence": ["/sbin/fence_apc"]}),
    ],
)
def test_init_writes_a_two_node_mode_instead_of_a_tie_breaker(words, written, tmp_path) -> None:
    code, output = init(tmp_path, *PAIR, "--two-node", *words.split())
    cluster = tomllib.loads((tmp_path / "quorumdog.conf").read_text())["cluster"]
    assert code == 0
    assert "warning" not in output
    assert cluster.items() >= {"two_node": words.split()[0], **written}.items()
    assert "tie_breaker" not in cluster


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("--two-node gateway", "needs --gateway ADDRESS"),
        ("--two-node fence", "needs the fence agent"),
        ("--two-node fence --fence /sbin/fence_apc", "needs --gateway ADDRESS"),
        ("--two-node fence --fence /sbin/fence_apc --gateway 10.0.0.300", "10.0.0.300"),
        ("--gateway 10.0.0.1", "--gateway needs --two-node gateway"),
        ("--two-node gateway --gateway 10.0.0.12", "is an address of `b`"),
        ("--two-node manual --nodes c=10.0.0.13", "needs exactly two nodes"),
    ],
)
def test_init_refuses_an_incomplete_two_node_mode(words, error, tmp_path: Path) -> None:
    code, output = init(tmp_path, *PAIR, *words.split())
    assert code == 2
    assert error in output
    assert not list(tmp_path.iterdir())


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setattr(init_module, "ROOT", tmp_path)
    return tmp_path


def database(data, version="15", settings=""):
    data.mkdir(parents=True)
    (data / "PG_VERSION").write_text(f"{version}\n")
    (data / "postgresql.auto.conf").write_text(settings)
    return str(data)


def debian(root, name="main", **options):
    data = database(root / "srv" / name, **options)
    (root / "etc/postgresql/15" / name).mkdir(parents=True)
    (root / "etc/postgresql/15" / name / "postgresql.conf").write_text(f"data_directory = '{data}'")
    return data


def written(root):
    return tomllib.loads((root / "new/quorumdog.conf").read_text())


def test_the_servers_get_the_password_and_the_witness_does_not_need_it(root):
    data = debian(root, settings="port = 5433")
    code, output = init(root / "new", "--postgresql", "--witness", "c")
    secret = root / "new/replication-password"
    assert code == 0
    table = {"data": data, "password_file": str(secret), "first_primary": "a"}
    assert written(root)["postgresql"] == table | {"hang_timeout": "10s"}
    assert (written(root)["cluster"]["timing"], written(root).get("timing")) == ("relaxed", None)
    assert secret.stat().st_mode & 0o777 == 0o600
    assert secret.read_text().strip() not in output
    assert [str(secret) in x for x in output.splitlines() if "scp" in x] == [True, True, False]
    assert "notice:" not in output
    assert "port 5433 (TCP" in output
    assert "on b:\n  quorumdog postgresql clone" in output
    secret.unlink()
    assert run("check", "--config", str(root / "new/quorumdog.conf"), "--node", "c").exit_code == 0


@pytest.mark.parametrize(("words", "fallback"), [(("--witness", "c"), True), ((), None)])
def test_synchronous_commits_get_a_fallback_if_there_is_only_one_standby(root, words, fallback):
    debian(root)
    assert "prepare --synchronous 1" in init(root / "new", "--synchronous", *words)[1]
    assert written(root)["postgresql"].get("synchronous_fallback") is fallback


@pytest.mark.parametrize("place", ["var/lib/pgsql/16/data", "var/lib/pgsql/data"])
def test_the_empty_directory_of_an_rpm_is_used_unless_a_database_exists(root, place):
    (root / place).mkdir(parents=True)
    assert "prepare --initdb" in init(root / "first", "--postgresql")[1]
    data = database(root / "var/lib/pgsql/15/data")
    assert "--initdb" not in init(root / "new", "--postgresql")[1]
    assert written(root)["postgresql"]["data"] == data


@pytest.mark.parametrize("size", ["'64GB'", "8388608", "'65536 MB'"])
def test_large_shared_buffers_get_time_to_be_freed(root, size):
    debian(root, settings=f"shared_buffers = {size}")
    assert init(root / "new", "--postgresql", "--timing", "default")[0] == 0
    assert 6000 < int(written(root)["timing"]["hard"].removesuffix("ms")) < 10_000


def test_one_of_several_servers_must_be_chosen(root, monkeypatch):
    first, second = debian(root), debian(root, "other")
    code, output = init(root / "new", "--postgresql")
    assert code == 1
    assert f"--pgdata {first}" in output
    assert init(root / "new", "--pgdata", second)[0] == 0
    assert written(root)["postgresql"]["data"] == second
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: "2")
    assert str(init_module.choose_server(None).data) == second


def test_nothing_is_written_without_a_usable_server(root):
    assert "no PostgreSQL server was found" in init(root / "new", "--postgresql")[1]
    debian(root, version="11")
    assert "11" in init(root / "new", "--postgresql")[1].rpartition("main")[2]
    assert "not a PostgreSQL data directory" in init(root / "new", "--pgdata", str(root))[1]
    assert not (root / "new").exists()


def test_every_new_file_and_directory_is_synced_in_its_final_state(root, monkeypatch):
    def state(path):
        return sorted(path.iterdir()) if path.is_dir() else path.read_bytes()

    def fsync(descriptor):
        path = Path(f"/proc/self/fd/{descriptor}").readlink()
        synced[path] = state(path)

    synced = {}
    debian(root)
    monkeypatch.setattr(os, "fsync", fsync)
    assert init(root / "new/deeper", "--postgresql")[0] == 0
    for path in (root, root / "new", *root.glob("new/**/*")):
        assert synced.get(path.resolve()) == state(path.resolve())

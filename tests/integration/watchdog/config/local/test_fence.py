"""What `check` finds in the fence settings, with the real agents. No device is contacted."""

from pathlib import Path

import pytest

from harness.processes import put_script
from tests.unit.watchdog.config.samples import GOOD, loaded
from watchdog.config.local.agents import fence_warnings, password_warning, service_problems

pytestmark = pytest.mark.slow
LOGIN = 'username = "u", password = "p"'
HOST = f'{LOGIN}, ip = "127.0.0.1"'
SAME = ["alpha and beta have the same fence target"]


def with_fence(folder, command, params=""):
    agent, *arguments = command.split()
    lines = f"fence = {[str(Path('/usr/sbin', agent)), *arguments]}\n"
    lines += f"fence_params = {{ {params} }}\n" if params else ""
    return loaded(folder, GOOD.replace("[nodes]", f"{lines}[nodes]"))


def tables(alpha, beta):
    return f"alpha = {{ {alpha} }}, beta = {{ {beta} }}"


def needs(name, *nodes):
    return [f"the fence agent needs `{name}` for {node}" for node in nodes]


@pytest.mark.parametrize(
    ("command", "params", "expected"),
    [
        ("fence_ipmilan", tables('ip = "127.0.0.2"', 'ipaddr = "127.0.0.3"'), []),
        ("fence_ipmilan", f"{HOST}, {tables('ipport = 1', 'ipport = 2')}", []),
        ("fence_ipmilan", 'alpha = { ip = "127.0.0.2" }', needs("ip", "beta")),
        ("fence_ipmilan", "", needs("ip", "alpha", "beta")),
        ("fence_ipmilan", HOST, SAME),
        ("fence_ipmilan", f"{HOST}, {tables('plug = 1', 'plug = 2')}", SAME),
        (
            "fence_ipmilan",
            tables('ip = "localhost", delay = 5', 'ipaddr = "LOCALHOST", ipport = 623'),
            SAME,
        ),
        (
            "fence_ipmilan",
            tables('ip = "127.0.0.2"', 'ip = "127.0.0.3"') + ', gamma = { ip = "127.0.0.3" }',
            ["beta and gamma have the same fence target"],
        ),
        ("fence_ipmilan -a 127.0.0.1 -o off", "", SAME),
        ("fence_ipmilan --ip={node}.invalid -o off", "", []),
        (
            "fence_ipmilan --ip={node}.invalid -o status",
            "",
            [f"the action `status` does not fence {x}" for x in ("alpha", "beta")],
        ),
        ("fence_virsh", HOST, ["no `plug` is set for alpha, beta, so the node name is used"]),
        ("fence_virsh", f"{HOST}, {tables('port = 1', 'plug = 2')}", []),
        ("fence_virsh", f"{LOGIN}, {tables('plug = 1', 'plug = 2')}", needs("ip", "alpha", "beta")),
        ("fence_apc", f"{HOST}, " + tables('plug = "1,2"', 'plug = "2,3"'), SAME),
        ("fence_dummy", 'status_file = "/nonexistent"', SAME),
        ("fence_scsi", tables("key = 1", "key = 2"), []),
        ("fence_scsi", tables('key = "0a"', 'key = "a"'), SAME),
        ("fence_scsi", 'devices = "/nonexistent"', needs("key", "alpha", "beta")),
        ("fence_mpath", tables("plug = 1", "key = 2"), []),
        ("fence_mpath", "key = 1", SAME),
    ],
)
def test_a_wrong_fence_parameter_is_a_warning_and_not_an_error(command, params, expected, tmp_path):
    config = with_fence(tmp_path, command, params).config
    assert [one.what for one in fence_warnings(config, "alpha", is_quick=True)] == expected
    assert not list(service_problems(config, "alpha"))
    assert not list(fence_warnings(config, "gamma", is_quick=True)), "a witness needs no agent"


def test_the_agent_validates_the_parameters_of_each_node(tmp_path):
    params = 'username = "u", ip = "127.0.0.1", ' + tables('plug = 1, passwd = "p"', "plug = 2")
    config = with_fence(tmp_path, "fence_virsh", params).config
    (warning,) = fence_warnings(config, "alpha", is_quick=False)
    assert "rejects its parameters for beta" in warning.what
    assert "You have to enter password" in warning.what


def test_a_program_without_metadata_is_never_run(tmp_path):
    put_script(tmp_path / "fence_own", f"touch {tmp_path}/ran")
    config = with_fence(tmp_path, f"{tmp_path}/fence_own", "plug = 1").config
    assert not list(fence_warnings(config, "alpha", is_quick=False))
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize(
    ("command", "params", "mode", "is_warned"),
    [
        ("own", 'beta = { passwd = "x" }', 0o644, True),
        ("own", 'community = "x"', 0o644, True),
        ("own --password=x", "", 0o644, True),
        ("own -p x", "", 0o604, True),
        ("own", 'password = "x"', 0o640, False),
        ("own", 'password_script = "/x", key = 1', 0o644, False),
    ],
)
def test_a_password_that_every_user_can_read_is_a_warning(
    command, params, mode, is_warned, tmp_path
):
    file = with_fence(tmp_path, command, params)
    Path(file.file).chmod(mode)
    assert (password_warning(file.config, file.file) is not None) == is_warned


def pair(folder, agent, params):
    lines = f'two_node = "fence"\nfence = "/usr/sbin/{agent}"\nfence_params = {{ {params} }}\n'
    text = "".join(line for line in GOOD.splitlines(keepends=True) if "gamma" not in line)
    return loaded(folder, text.replace("[nodes]", f"{lines}[nodes]")).config


def test_the_fence_mode_of_a_pair_refuses_an_agent_that_only_blocks_disks(tmp_path):
    config = pair(tmp_path, "fence_scsi", tables("key = 1", "key = 2"))
    (problem,) = service_problems(config, "alpha")
    assert "needs an agent that cuts the power" in problem.what


def test_the_file_of_a_node_in_a_pair_needs_only_the_device_of_its_peer(tmp_path):
    config = pair(tmp_path, "fence_ipmilan", 'beta = { ip = "127.0.0.2" }')
    assert not list(fence_warnings(config, "alpha", is_quick=True))
    found = [one.what for one in fence_warnings(config, "beta", is_quick=True)]
    assert found == needs("ip", "alpha")


BMCS = tables('ip = "127.0.0.2"', 'ip = "127.0.0.3"')
PLUGS = tables("plug = 1", "plug = 2")


@pytest.mark.parametrize(
    ("command", "params", "expected"),
    [
        ("fence_sbd", 'devices = "/nonexistent"', "cannot fence"),
        ("fence_sbd --unknown {node}", "", "cannot fence"),
        ("/usr/bin/timeout 60 /usr/sbin/fence_sbd", "", "fence_sbd cannot fence"),
        ("/usr/bin/timeout 60 fence_virsh", "missing_as_off = true", "cannot find as off"),
        ("/usr/bin/timeout 60 fence_ipmilan -m cycle", "", "`cycle`"),
        ("fence_heuristics_ping", 'ping_targets = "127.0.0.1"', "cannot fence"),
        ("fence_crosslink", 'crosscableip = "127.0.0.1"', "cannot fence"),
        ("fence_compute", "", "cannot fence"),
        ("fence_evacuate", "", "cannot fence"),
        ("fence_rcd_serial", 'action = "reboot"', "cannot fence"),
        ("fence_ipmilan", f'action = "reboot", method = "CYCLE", {BMCS}', "`cycle`"),
        ("fence_ipmilan --ip={node}.invalid -m cycle", "", "`cycle`"),
        ("fence_ipmilan", f"version = false, {BMCS}", "only prints its version"),
        ("fence_virsh", f"{HOST}, missing_as_off = false, {PLUGS}", "cannot find as off"),
        ("fence_dummy -o off --status-file=/nonexistent/{node}", "", "only simulates"),
    ],
)
def test_a_fence_that_cannot_be_verified_causes_one_warning(command, params, expected, tmp_path):
    config = with_fence(tmp_path, command, params).config
    (warning,) = fence_warnings(config, "alpha", is_quick=True)
    assert expected in warning.what
    assert not list(service_problems(config, "alpha"))


@pytest.mark.parametrize("params", ['method = "cycle"', 'action = "reboot"'])
def test_a_verified_power_off_is_accepted(params, tmp_path):
    config = with_fence(tmp_path, "fence_ipmilan", f"{params}, {BMCS}").config
    assert not list(fence_warnings(config, "alpha", is_quick=True))

"""`quorumdog fence test`, with the real fence_ipmilan and simulated BMCs."""

import asyncio
import json

import pytest
from click.testing import CliRunner

from harness.fence_devices import simulated_bmc
from harness.processes import put_script
from tests.integration.watchdog.config.local.test_fence import tables, with_fence
from tests.unit.watchdog.config.samples import loaded
from watchdog.cli.group import main
from watchdog.config.local.agents import fence_agent

pytestmark = pytest.mark.slow
LOGIN = 'ip = "127.0.0.1", username = "admin", password = "sesame", auth = "md5", power_wait = 0'


def run(file, *words):
    options = ["--config", file.file, "--node", "alpha", "--socket", f"{file.file}.sock"]
    return CliRunner().invoke(main, ["fence", "test", *options, *words])


def test_the_devices_are_queried_and_only_a_fence_switches_one_off(tmp_path):
    def power():
        return [(tmp_path / name / "power").read_text().strip() for name in ("alpha", "beta")]

    with simulated_bmc(tmp_path / "alpha") as alpha, simulated_bmc(tmp_path / "beta") as beta:
        params = f"{LOGIN}, {tables(f'ipport = {alpha}', f'ipport = {beta}')}"
        file = with_fence(tmp_path, "fence_ipmilan", params)
        found = run(file, "--json")
        assert (found.exit_code, power()) == (0, ["1", "1"]), found.output
        assert [x["state"] for x in json.loads(found.stdout)["nodes"]] == ["on", "on"]

        assert asyncio.run(fence_agent(file.config, "alpha").fence("beta")).ok
        found = run(file, "beta")
        assert (found.exit_code, power()) == (1, ["1", "0"])
        assert "reports it as off" in found.output

        found = run(
            with_fence(tmp_path, "fence_ipmilan", params.replace("admin", "nobody")), "beta"
        )
        assert (found.exit_code, "cannot be queried" in found.output) == (1, True), found.output
        assert "sesame" not in found.output
        assert "check the address and the credentials in `fence_params`" in found.output


def test_an_action_in_the_arguments_is_not_passed_to_a_test(tmp_path):
    (tmp_path / "beta").write_text("on")
    file = with_fence(tmp_path, f"fence_dummy -o off --status-file={tmp_path}/{{node}}")
    found = run(file, "beta")
    assert (found.exit_code, (tmp_path / "beta").read_text()) == (0, "on"), found.output


def test_a_program_that_may_ignore_its_action_is_not_run(tmp_path):
    put_script(tmp_path / "own", f"touch {tmp_path}/ran")
    found = run(with_fence(tmp_path, f"{tmp_path}/own"))
    assert (found.exit_code, "not tested" in found.output) == (1, True)
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize(("name", "said"), [("gamma", "is a witness"), ("x", "is not a node")])
def test_only_a_node_that_can_be_fenced_is_tested(name, said, tmp_path):
    found = run(with_fence(tmp_path, "fence_dummy"), name)
    assert (found.exit_code, said in found.output) == (1, True)


def test_a_cluster_without_a_fence_agent_fails_the_test(tmp_path):
    found = run(loaded(tmp_path))
    assert (found.exit_code, "has no fence agent" in found.output) == (1, True)


@pytest.mark.parametrize(
    ("account", "level", "works"),
    [("viewer", "user", False), ("viewer", "operator", False), ("admin", "operator", True)],
)
def test_the_test_predicts_whether_a_login_may_cut_the_power(tmp_path, account, level, works):
    with simulated_bmc(tmp_path / "beta") as port:
        login = f'{LOGIN.replace("admin", account)}, privlvl = "{level}"'
        login += "" if works else ", power_timeout = 1"
        file = with_fence(
            tmp_path, "fence_ipmilan", f"{login}, {tables('ipport = 1', f'ipport = {port}')}"
        )
        found = run(file, "beta")
        assert (found.exit_code == 0) is works, found.output
        assert asyncio.run(fence_agent(file.config, "alpha").fence("beta")).ok is works

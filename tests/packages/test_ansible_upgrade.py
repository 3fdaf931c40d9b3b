"""The Ansible role refuses the upgrade that must be manual. Directories stand for the hosts.

The package file does not exist, so a play that passes the check fails before it changes anything.
"""

import json
import os
import subprocess
import sys

import pytest

from tests.support import REPOSITORY

REFUSAL = "cannot upgrade from 0.2.0 with storage fencing"
OLD_STATUS, NEW_STATUS = '{"schema": 1}', '{"schema": 1, "failover": {}}'
STANDARD_AGENT = """\
cat <<END
<resource-agent><actions>
<action name="on" automatic="{}"/><action name="monitor" on_target="1"/>
</actions></resource-agent>
END
"""
AGENTS = {
    "fence_switch": STANDARD_AGENT.format(1),
    "fence_power": STANDARD_AGENT.format(0),
    "fence_custom": 'touch "$0.ran"',
}


def write_script(file, text):
    file.write_text(f"#!/bin/sh\n{text}\n")
    file.chmod(0o755)


def install(host, version, status, agent):
    host.mkdir()
    write_script(host / "python", f'exec {sys.executable} "$@"')
    answers = f"--version) echo quorumdog {version};; status) printf %s '{status}';;"
    write_script(host / "quorumdog", f"case $1 in {answers} esac")
    if agent in AGENTS:
        write_script(host / agent, AGENTS[agent])
    fence = f'fence = ["{host / agent}"]' if agent else ""
    (host / "quorumdog.conf").write_text(f"[cluster]\n{fence}\n")


def play(directory):
    """Run the playbook on the host `old` and on `new`, which has no package; return its output."""
    variables = {
        "quorumdog_package": str(directory / "absent.deb"),
        "quorumdog_config": "unused",
        "quorumdog_authkey": "unused",
        "quorumdog_bin_dir": f"{directory}/{{{{ inventory_hostname }}}}",
        "quorumdog_config_file": "{{ quorumdog_bin_dir }}/quorumdog.conf",
        "ansible_connection": "local",
        "ansible_become": False,
        "ansible_python_interpreter": sys.executable,
        "ansible_remote_tmp": str(directory / "tmp"),
    }
    (directory / "hosts").write_text("[quorumdog]\nnew\nold\n")
    playbook = REPOSITORY / "packaging/ansible/quorumdog.yml"
    done = subprocess.run(
        ["ansible-playbook", "-i", "hosts", "-e", json.dumps(variables), playbook],
        cwd=directory,
        env={"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "HOME": str(directory)},
        input="",
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout + done.stderr


@pytest.mark.parametrize(
    ("version", "status", "agent"),
    [("0.2.0", "", "fence_scsi"), ("0.3.0", OLD_STATUS, "fence_switch")],
    ids=["installed", "still running"],
)
def test_every_host_stops_before_the_first_change(version, status, agent, tmp_path):
    install(tmp_path / "old", version, status, agent)
    output = play(tmp_path)
    assert output.count(REFUSAL) == 2, output
    assert "Copy the package" not in output


@pytest.mark.parametrize(
    ("version", "status", "agent"),
    [
        ("0.2.0", OLD_STATUS, ""),
        ("0.2.0", OLD_STATUS, "fence_power"),
        ("0.2.0", OLD_STATUS, "fence_custom"),
        ("0.3.0", NEW_STATUS, "fence_scsi"),
    ],
    ids=["no fence", "power fence", "custom program", "already upgraded"],
)
def test_an_upgrade_without_a_known_obstacle_proceeds(version, status, agent, tmp_path):
    install(tmp_path / "old", version, status, agent)
    output = play(tmp_path)
    assert "Copy the package" in output, output
    assert not list(tmp_path.glob("old/*.ran"))


@pytest.mark.parametrize(
    ("version", "status", "refusals"), [("0.2.0", OLD_STATUS, 2), ("0.3.0", NEW_STATUS, 0)]
)
def test_an_agent_that_cannot_be_run_stops_only_an_upgrade_from_0_2(
    version, status, refusals, tmp_path
):
    install(tmp_path / "old", version, status, "fence_switch")
    (tmp_path / "old/fence_switch").chmod(0o644)
    output = play(tmp_path)
    assert output.count(REFUSAL) == refusals, output
    assert ("Copy the package" in output) is (not refusals)

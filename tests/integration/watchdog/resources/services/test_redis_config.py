"""The server's account cannot make root read a file for it."""

import asyncio
import os
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.processes import put_script
from watchdog.resources.agents import running
from watchdog.resources.services.redis_config import read


@pytest.fixture(params=["include", "link"])
def config(request, monkeypatch):
    """It leads to other/secret. The server's account has the group of all these files."""
    account = SimpleNamespace(pw_name="redis", pw_uid=os.geteuid() + 1, pw_gid=os.getegid())
    monkeypatch.setattr("pwd.getpwnam", lambda _: account)
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        path, secret = Path(home, "conf"), Path(home, "other/secret")
        path.parent.chmod(0o770)
        secret.parent.mkdir()
        secret.parent.chmod(0o750)
        secret.write_text("requirepass x\n")
        secret.chmod(0o640)
        if request.param == "link":
            path.symlink_to(secret)
        else:
            path.write_text(f"include {secret}\n")
            path.chmod(0o640)
        yield path


def test_a_file_that_the_server_can_read_is_followed(config):
    assert read(config, "redis") == {"requirepass": "x"}


@pytest.mark.parametrize("closed", ["other", "other/secret"])
def test_a_file_that_the_server_cannot_read_is_refused(config, closed):
    (config.parent / closed).chmod(0o700)
    with pytest.raises(OSError, match="the user redis cannot read"):
        read(config, "redis")


def test_an_unknown_user_is_named_as_the_cause():
    with pytest.raises(OSError, match="there is no user absent-account to read /dev/null"):
        read(Path("/dev/null"), "absent-account")


@pytest.mark.parametrize("setting", ["Group", "SupplementaryGroups"])
def test_the_account_of_the_unit_counts(config, monkeypatch, tmp_path, setting):
    account = SimpleNamespace(pw_name="kv", pw_uid=os.geteuid() + 1, pw_gid=os.getegid() + 1)
    monkeypatch.setattr("pwd.getpwnam", {"kv": account}.__getitem__)
    monkeypatch.setattr(running, "ENVIRONMENT", {"PATH": str(tmp_path)})
    put_script(tmp_path / "systemctl", f"echo User=kv; echo {setting}={os.getegid()}")
    found = asyncio.run(asyncio.to_thread(read, config, "redis", "kv.service"))
    assert found == {"requirepass": "x"}
    (config.parent / "other/secret").chmod(0o600)
    with pytest.raises(OSError, match="cannot read"):
        read(config, "redis", "kv.service")


def test_a_large_configuration_is_read_completely_or_not_at_all(tmp_path):
    for number in range(200):
        (tmp_path / f"{number}.more").touch(0o600)
    (config := tmp_path / "conf").touch(0o600)
    config.write_text(f"{'#' * (5 << 20)}\ninclude {tmp_path}/*.more\nrequirepass x\n")
    assert read(config, "root") == {"requirepass": "x"}
    os.truncate(config, 65 << 20)
    with pytest.raises(OSError, match="too large"):
        read(config, "root")

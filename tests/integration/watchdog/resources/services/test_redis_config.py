"""The server's account cannot make root read a file for it."""

import os
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from watchdog.resources.services.redis_config import read


@pytest.fixture(params=["include", "link"])
def config(request, monkeypatch):
    """It leads to other/secret. The server's account has the group of all these files."""
    account = SimpleNamespace(pw_uid=os.geteuid() + 1, pw_gid=os.getegid())
    monkeypatch.setattr("pwd.getpwnam", lambda _: account)
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        path, secret = Path(home, "conf"), Path(home, "other/secret")
        path.parent.chmod(0o770)
        secret.parent.mkdir(0o750)
        secret.write_text("requirepass x\n")
        secret.chmod(0o640)
        if request.param == "link":
            path.symlink_to(secret)
        else:
            path.write_text(f"include {secret}\n")
        yield path


def test_a_file_that_the_server_can_read_is_followed(config):
    assert read(config, "redis") == {"requirepass": "x"}


@pytest.mark.parametrize("closed", ["other", "other/secret"])
def test_a_file_that_the_server_cannot_read_is_refused(config, closed):
    (config.parent / closed).chmod(0o700)
    with pytest.raises(OSError, match="the user redis cannot read"):
        read(config, "redis")

"""Root sends the content of a password file to a server, whose account it does not trust."""

import asyncio
import os

import pytest

from watchdog.plan.services import ServicePlan
from watchdog.resources.services.drivers import client_of, driver_of


def plan_of(engine, file):
    name = "password_file" if engine == "redis" else "admin_passwd_file"
    params = {name: str(file), "config": "/dev/null", "user": "root"}
    return ServicePlan("db", "", "builtin", engine, params, where="promoted")


def launch(engine, file):
    plan = plan_of(engine, file)
    return driver_of(plan, client_of(plan, str(file.parent))).launch()


@pytest.mark.parametrize("engine", ["redis", "mariadb"])
def test_another_user_cannot_substitute_a_file_of_ours(engine, tmp_path, monkeypatch):
    theirs, lstat = tmp_path / "theirs", os.lstat
    theirs.mkdir()
    (tmp_path / "key").write_text("secret\n")
    (theirs / "password").symlink_to(tmp_path / "key")
    launch(engine, theirs / "password")

    def with_owner(path):
        found = lstat(path)
        return os.stat_result((*found[:4], 4242, *found[5:])) if path == theirs else found

    monkeypatch.setattr(os, "lstat", with_owner)
    with pytest.raises(OSError, match="uid 4242"):
        launch(engine, theirs / "password")


def test_a_missing_file_is_found_before_redis_starts(tmp_path):
    with pytest.raises(OSError, match="cannot read password_file"):
        launch("redis", tmp_path / "absent")


def test_redis_gets_only_the_first_line(tmp_path):
    (tmp_path / "file").write_bytes(b"a b\r\nc\n")
    assert asyncio.run(client_of(plan_of("redis", tmp_path / "file"), "")._password()) == b"a b"

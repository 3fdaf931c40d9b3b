"""The configuration of Redis is read exactly if the kernel would let its account read it."""

import os
import pwd
import struct
import tempfile
from itertools import product
from pathlib import Path

import pytest

from watchdog.resources.services.redis_config import read
from watchdog.system.libc import as_user


def succeeds(function, *arguments):
    try:
        return bool(function(*arguments))
    except OSError:
        return False


@pytest.mark.parametrize("name", ["directory", "directory/conf"])
def test_a_posix_acl_is_judged_as_by_the_kernel(name):
    uid, gid = pwd.getpwnam("nobody")[2:4]
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        os.chown(home, uid, gid)
        config, place = Path(home, "directory/conf"), Path(home, name)
        config.parent.mkdir()
        config.write_text("port 1\n")
        bits, results = (0, 5), set()
        for case in product((gid - 1, gid), (None, *bits), bits, (None, *bits), (2, *bits), bits):
            owning_gid, user, owning_group, group, mask, other = case
            entries = [(1, 7, 0), (2, user, uid), (4, owning_group, 0), (8, group, gid)]
            entries += (16, mask, 0), (32, other, 0)
            acl = b"".join(struct.pack("<HHI", *x) for x in entries if None not in x)
            os.chown(place, 0, owning_gid)
            os.setxattr(place, "system.posix_acl_access", struct.pack("<I", 2) + acl)
            with as_user(uid, gid):
                results.add(expected := succeeds(config.read_text))
            assert succeeds(read, config, "nobody") == expected, case
        assert results == {False, True}

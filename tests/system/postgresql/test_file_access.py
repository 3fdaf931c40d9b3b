"""A rewritten file is accessible to nobody who could not access it before."""

import asyncio
import os
import struct
import subprocess

import pytest

from watchdog.resources.postgresql.admin import durable
from watchdog.resources.postgresql.session import write_server_file

ENTRIES = (0x01, 6, -1), (0x02, 4, 4242), (0x04, 0, -1), (0x10, 4, -1), (0x20, 0, -1)
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in ENTRIES)
"""User 4242 may read, but the group may not. The mode still shows as 0640."""


class Shell:
    """Runs `COPY ... TO PROGRAM` as the server does."""

    async def ask(self, query):
        _, text, _, program = query.removesuffix("'").split("'", 3)
        argv = "sh", "-c", program.replace("''", "'")
        await asyncio.to_thread(subprocess.run, argv, input=text.encode(), check=True)


def write_through_the_server(file, text):
    asyncio.run(write_server_file(Shell(), str(file), text))


@pytest.mark.parametrize("write", [durable.write, write_through_the_server])
@pytest.mark.parametrize("has_acl", [True, False])
def test_the_group_mode_and_acl_are_kept(tmp_path, write, has_acl):
    file = tmp_path / "pg hba.conf"
    file.write_text("the old rules")
    file.chmod(0o640)
    os.chown(file, -1, 4243)
    if has_acl:
        os.setxattr(file, durable.ACL, ACL)
    else:
        os.setxattr(tmp_path, "system.posix_acl_default", ACL)
    write(file, "new")
    assert (file.read_text(), file.stat().st_gid, file.stat().st_mode & 0o777) == (
        "new",
        4243,
        0o640,
    )
    assert [os.getxattr(file, x) for x in os.listxattr(file) if x == durable.ACL] == [ACL] * has_acl

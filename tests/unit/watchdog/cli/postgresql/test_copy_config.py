"""The differences that `quorumdog postgresql copy-config` prints."""

from pathlib import Path

import pytest

from watchdog.cli.postgresql.copy_config import describe
from watchdog.resources.postgresql.admin.config_copy import Changes


def printed(old, new):
    return "\n".join(describe(Changes({Path("f"): new}, {}, {Path("f"): old}, {}, ())))


@pytest.mark.parametrize(
    "text",
    [
        "app.token 'hush'",
        "app.db_pass = hush",
        "ssl_passphrase_command 'echo hush'",
        "archive_command = 'upload --password hush %p'",
        "archive_command = 'sshpass -p hush scp %p vault:'",
        "archive_command = 'curl -u me:hush -T %p vault'",
        "archive_command = 'curl -H \"Authorization: Bearer hush\" vault'",
        "archive_command = 'azcopy cp %p https://vault/wal?sig=hush'",
        "app.cache = 'redis://:hush@cache'",
        "host all all all ldap ldapbindpasswd=hush",
        "#!/bin/sh\necho hush",
        "-----BEGIN PRIVATE KEY-----\nhush",
    ],
)
def test_a_secret_is_printed_neither_when_added_nor_when_removed(text):
    assert "hush" not in printed("", text) + printed(text, "")


@pytest.mark.parametrize(
    "line",
    [
        "password_encryption = md5",
        "ssl_key_file = 'b.key'",
        "host secrets turnkey 0.0.0.0/0 trust",
        "archive_command = 'cp %p /vault/%f'",
    ],
)
def test_a_line_without_a_secret_is_printed_whole(line):
    assert f"+{line}" in printed("", line)

"""What a new standby accepts as the primary's configuration."""

import json

from watchdog.resources.postgresql.rules.configuration_export import parse


def test_only_files_below_the_configuration_directory_are_accepted():
    files = dict.fromkeys(("/etc/pg/conf.d/a.conf", "/etc/pg/../b.conf", "/etc/pg2/c.conf"), "23")
    reply = {"config": "/etc/pg/main.conf", "data": "/data", "settings": None, "files": files}
    assert parse(json.dumps(reply)) == ("/etc/pg", "main.conf", "/data", {}, {"conf.d/a.conf": "#"})

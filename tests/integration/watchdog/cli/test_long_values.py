"""Commands and paths that are longer than a file name may be."""

import pytest

from tests.unit.watchdog.cli.runs import configured, run

LINES = [
    'state_change = "/bin/echo X"',
    'state_change = "/X"',
    'state_change = ["/X word"]',
    'state_change = ["/bin/sh", "/X"]',
    '[notify.v]\nnotify = "/X"',
    '[notify.v]\nnotify = "sh /X"',
    '[check.c]\ncommand = "/bin/echo X"',
    '[check.c]\ncommand = ["X"]',
    '[check.c]\nfile = "/X"',
    '[ipc]\nauthkey_file = "/X"',
    '[postgresql]\ndata = "/X"',
]


@pytest.mark.parametrize("line", LINES)
def test_check_treats_a_long_value_like_a_short_one(tmp_path, line):
    short, long = (
        run("check", "--node", "a", "--config", configured(tmp_path, line.replace("X", "x" * size)))
        for size in (10, 300)
    )
    assert long.exit_code == short.exit_code, long.output

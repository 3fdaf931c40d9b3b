"""`[notify.NAME]`: command strings, warnings and reloads."""

import pytest

from tests.unit.watchdog.config.samples import GOOD, loaded
from tests.unit.watchdog.config.test_reloading import after, started
from watchdog.config.errors import ConfigError
from watchdog.config.local.files import hook_warnings
from watchdog.config.values import read_script

TABLE = GOOD + "[notify.VI_1]\n"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (" /a \t b ", ("/a", "b")),
        ("""sh -c 'x "y" > z' ''""", ("sh", "-c", 'x "y" > z', "")),
        (r"/a\ b 'it\'s' \x41\101\n\cA\q #", ("/a b", "it's", "AA\n\x01q", "#")),
        (["/a b", "'c'"], ("/a b", "'c'")),
    ],
)
def test_a_command_is_split_as_in_keepalived(text, words):
    assert read_script(text) == words


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ('notify = "/a \'b"', "lacks a closing '"),
        ("notify = '/a \\'", "ends with a backslash"),
        ("notify = '/a \\0'", "NUL"),
        ("notify = ' '", "is empty"),
        ("notify = './a'", "not an absolute path"),
        ("master = '/a'", "it is `notify_master`"),
        ("umask = 22", "octal digits"),
        ("[notify.'../a']", "not a valid name"),
        ("[notify]\nnotify_stop = '/a'", "such as [notify.VI_1]"),
    ],
)
def test_a_bad_table_is_refused(tmp_path, line, error):
    with pytest.raises(ConfigError) as raised:
        loaded(tmp_path, TABLE + line)
    assert error in " ".join(one.what + one.hint for one in raised.value.errors)


@pytest.mark.parametrize(
    ("lines", "warning"),
    [
        ("", "has no script"),
        ("notify = 'true'", "run in the sandbox"),
        ("sandbox = false\nnotify = 'true >/dev/null'", "passes >/dev/null as an argument"),
        ("sandbox = false\nnotify = 'sh /missing'", "/missing: No such file"),
        ("sandbox = false\nnotify = 'true'\nuser = 'root missing'", "no group missing"),
    ],
)
def test_check_warns_of_a_script_that_would_not_work(tmp_path, lines, warning):
    (found,) = hook_warnings(loaded(tmp_path, TABLE + lines).config)
    assert warning in found.what


def test_a_reload_adds_a_table_without_changing_a_digest_unless_the_guardian_is_older(tmp_path):
    running, text = started(tmp_path), TABLE + "notify = '/a'"
    result = after(tmp_path, text, running)
    assert result.changes == ["notify.VI_1: added"]
    assert result.plan["node_process"] == running["node_process"]
    del running["notify"]
    result = after(tmp_path, text, running)
    assert result.restart == ["notify.VI_1: added"]
    assert "notify" not in result.plan


def test_a_notify_script_may_start_what_only_the_coordinator_checks(tmp_path):
    text = GOOD.partition("[hooks]")[0] + '[check.web]\ntcp = "127.0.0.1:80"\nwhen = "escalated"\n'
    assert "no escalation hook" in str(loaded(tmp_path, text).warnings)
    text += '[notify.VI_1]\nnotify_master = "/bin/true"\n'
    assert "no escalation hook" not in str(loaded(tmp_path, text).warnings)

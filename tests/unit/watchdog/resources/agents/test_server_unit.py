"""The command of a distribution's unit, with the options of a built-in agent."""

import pytest

from watchdog.resources.agents.server_unit import command_in, with_options


@pytest.mark.parametrize(
    "command",
    [
        "/usr/bin/redis-server /etc/redis/%i.conf --supervised systemd --daemonize no{}",
        "/usr/libexec/mariadbd --basedir=/usr $MYSQLD_OPTS $_WSREP_NEW_CLUSTER{}",
        '/bin/sh -c "VAR=`recover` || exit 1; exec /usr/sbin/mariadbd $MYSQLD_OPTS $VAR{}"',
        "/bin/bash -e -c 'exec mariadbd{}'",
    ],
)
def test_our_options_come_last_so_that_they_override_all_others(command):
    assert with_options(command.format(""), ["--a=1", "b"]) == command.format(" --a=1 b")


@pytest.mark.parametrize(
    "command",
    ["", 'sh -c "mariadbd; true"', 'sh -c "exec mariadbd | logger"', 'sh -c "exec mariadbd" name'],
)
def test_a_command_that_would_swallow_the_options_is_refused(command):
    with pytest.raises(OSError, match="ExecStart="):
        with_options(command, ["--read-only"])


@pytest.mark.parametrize("word", ["a b", "$HOME", "%n", ";", '"', "a\nUser=root"])
def test_an_option_that_systemd_or_a_shell_would_interpret_is_refused(word):
    with pytest.raises(OSError, match="special characters"):
        with_options("mariadbd", [word])


def test_the_command_of_the_last_drop_in_applies():
    unit = "[Service]\nExecStart=/packaged\nExecStartPost=/post"
    own = "[Service]\nExecStart=\n ExecStart = /own\\\n# a comment\n--more\n#ExecStart=/old"
    assert command_in([unit, "[Service]\nNice=1"]) == "/packaged"
    assert command_in([unit, own]) == "/own --more"

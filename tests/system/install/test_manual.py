"""The generated manual pages in groff, and the completions in real shells."""

import os
import pty
import select
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.support import REPOSITORY

WAIT_S = 60
SHELLS = {
    "bash": (
        ["bash", "--norc", "--noprofile", "-i"],
        ". {share}/bash-completion/completions/quorumdog",
    ),
    "zsh": (
        ["zsh", "-f", "-i"],
        "fpath+={share}/zsh/site-functions; autoload compinit; compinit -uD",
    ),
}
COMPLETIONS = {
    "swi": "switchover",
    "--cluster status swi": "switchover",
    "status --js": "--json",
    "status --clu": "--cluster",
    "node li": "list",
    "drain beta --can": "--cancel",
    "postgresql promote --acc": "--accept-loss",
    "node repl": "replace",
    "node add --wit": "--witness",
    "check --set a.b=test --node set rese": "reset",
    "check --set cluster.authkey_f": "cluster.authkey_file=",
    "check --config some": "some.conf",
    "check test x --user roo": "root",
    "init --timing rel": "relaxed",
    "init --timing=rel": "--timing=relaxed",
    "inform --message al beta al": "alive",
    "hook test de": "de_escalation",
    "replay some": "some.conf",
}
"""Maps a command line to what its last word becomes."""
NO_COMPLETION = ("demo --encl", "status swi", "status some", "inform al", "drain --reason some")
CASES = {**COMPLETIONS, **{line: line.split()[-1] for line in NO_COMPLETION}}


@pytest.fixture(scope="module")
def share(tmp_path_factory):
    directory = tmp_path_factory.mktemp("share")
    generate = [
        sys.executable,
        "-m",
        "watchdog.cli.manual",
        "docs/reference/configuration.md",
        directory,
    ]
    subprocess.run(generate, cwd=REPOSITORY, check=True)
    (directory / "some.conf").touch()
    return directory


@pytest.mark.parametrize("page", ["man8/quorumdog.8", "man5/quorumdog.conf.5"])
def test_groff_formats_the_page_without_a_warning(share, page):
    words = ["groff", "-man", "-Tutf8", "-ww", "-z", share / "man" / page]
    assert subprocess.run(words, capture_output=True, text=True, check=True).stderr == ""


@contextmanager
def terminal(words, directory):
    """Start an interactive shell, and yield a function that types a line and returns its report."""
    ours, theirs = pty.openpty()
    environment = {"PATH": os.environ["PATH"], "TERM": "vt100", "HOME": str(directory)}
    streams = {"stdin": theirs, "stdout": theirs, "stderr": theirs}
    shell = subprocess.Popen(["setsid", "-c", *words], cwd=directory, env=environment, **streams)

    def enter(line):
        os.write(ours, f"{line}\n".encode())
        output = b""
        while b"}}" not in output:
            assert select.select([ours], [], [], WAIT_S)[0], output
            output += os.read(ours, 65536)
        return output.rpartition(b"{{")[2].partition(b"}}")[0].decode()

    try:
        yield enter
    finally:
        shell.kill()
        shell.wait()
        os.close(ours)
        os.close(theirs)


@pytest.mark.parametrize("shell", SHELLS)
def test_the_tab_key_completes_commands_options_and_values(share, shell):
    words, load = SHELLS[shell]
    report_last_word = r"""quorumdog() { printf '\173\173%s\175\175\n' "${@: -1}"; }"""
    with terminal(words, share) as enter:
        enter(f"{load.format(share=share)}; {report_last_word}; quorumdog ready")
        assert {line: enter(f"quorumdog {line}\t") for line in CASES} == CASES


def test_fish_offers_commands_options_and_values(share):
    script = "source fish/vendor_completions.d/quorumdog.fish; function quorumdog; end\n"
    script += "".join(f"complete -C 'quorumdog {line}'; echo ---\n" for line in CASES)
    words = ["fish", "--no-config", "-c", script]
    environment = {"PATH": os.environ["PATH"], "HOME": str(share)}
    done = subprocess.run(
        words, cwd=share, env=environment, capture_output=True, text=True, check=True
    )
    assert done.stderr == ""
    for line, block in zip(CASES, done.stdout.split("---\n"), strict=False):
        offered = [row.partition("\t")[0] for row in block.splitlines()]
        matching = [word for word in offered if word.startswith(line.split()[-1])]
        assert matching == ([COMPLETIONS[line]] if line in COMPLETIONS else []), line

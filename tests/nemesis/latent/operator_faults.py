"""Latent faults that an operator or configuration management causes: commands and edited files."""

from collections.abc import Callable
from pathlib import Path
from typing import Final

from tests.nemesis.faults import Does, Injection
from tests.nemesis.latent.cluster import quorumdog
from tests.nemesis.latent.fault import (
    SINGLE_VOTERS,
    STANDBYS,
    VOTERS,
    Feature,
    LatentFault,
    lasting,
)
from tests.nemesis.latent.machine_faults import restart_daemon
from tests.nemesis.victims import NotInjectedError

HOOKS: Final = (Feature.HOOKS,)
CONFIG: Final = "quorumdog.conf"


def changed(name: str, change: Callable[[Path], object]) -> Does:
    """Change a file in the victim's directory."""
    return lasting(lambda it: change(it.testbed.home(it.victim) / name))


def removed(name: str) -> Does:
    return changed(name, Path.unlink)


def with_mode(name: str, mode: int) -> Does:
    return changed(name, lambda file: file.chmod(mode))


def edited(name: str, old: str, new: str) -> Does:
    """Replace text in a file, and install the result by a rename, as Ansible does."""

    def edit(file: Path) -> None:
        if old.encode() not in file.read_bytes():
            raise NotInjectedError(f"{file} does not contain {old!r}")
        staged = file.with_suffix(".new")
        staged.write_bytes(file.read_bytes().replace(old.encode(), new.encode()))
        staged.chmod(file.stat().st_mode)
        staged.replace(file)

    return changed(name, edit)


def _command(it: Injection, *words: str) -> None:
    done = quorumdog(it.testbed, it.victim, *words)
    if done.returncode:
        raise NotInjectedError(f"{' '.join(words)}: {done.stdout}{done.stderr}")


def drain(it: Injection) -> None:
    _command(it, "drain", it.victim, "--forever")


def end_drain(it: Injection) -> None:
    drain(it)
    _command(it, "drain", it.victim, "--off")


def pause(it: Injection) -> None:
    _command(it, "pause", "--forever")


def restore_old_key(it: Injection) -> None:
    """Complete a key rotation on the victim, and then write the retired key back."""
    file = it.testbed.home(it.victim) / "authkey"
    old = file.read_bytes()
    for step in ("rotate", "retire", "save"):
        _command(it, "key", step)
    restart_daemon(it)
    file.write_bytes(old)


def _on_disk(name: str, does: Does, *, is_harmless: bool = False) -> LatentFault:
    return LatentFault(name, does, VOTERS, is_harmless=is_harmless, needs_restart=True, pairs=False)


COMMANDS: Final = (
    LatentFault("drained", lasting(drain), STANDBYS, is_harmless=True),
    LatentFault("past-drain", lasting(end_drain), STANDBYS, is_harmless=True),
    LatentFault("paused", lasting(pause), ("standby", "one"), is_harmless=True),
    LatentFault(
        "key-retired", lasting(restore_old_key), SINGLE_VOTERS, needs_restart=True, pairs=False
    ),
)
FILE_FAULTS: Final = (
    LatentFault("check-failed", removed("healthy"), STANDBYS),
    LatentFault("hook-missing", removed("hook"), STANDBYS, HOOKS),
    LatentFault("hook-not-executable", with_mode("hook", 0o644), STANDBYS, HOOKS),
    LatentFault("hook-world-writable", with_mode("hook", 0o777), STANDBYS, HOOKS),
    LatentFault("hook-bad-interpreter", edited("hook", "/bin/sh", "/bin/gone"), STANDBYS, HOOKS),
    LatentFault("hook-windows-line-ends", edited("hook", "\n", "\r\n"), STANDBYS, HOOKS),
    LatentFault("hook-commented", edited("hook", "sh\n", "sh\n# ok\n"), STANDBYS, HOOKS, True),
    LatentFault("witness-hook-missing", removed("hook"), ("witness",), HOOKS),
    _on_disk("config-syntax-error", edited(CONFIG, "[nodes]", "[nodes")),
    _on_disk("config-unknown-option", edited(CONFIG, "timing =", "timming =")),
    _on_disk("config-other-cluster", edited(CONFIG, 'name = "demo"', 'name = "staging"')),
    _on_disk("config-missing", removed(CONFIG)),
    _on_disk("config-commented", edited(CONFIG, "[nodes]", "# ok\n[nodes]"), is_harmless=True),
    _on_disk("key-missing", removed("authkey")),
    _on_disk("key-world-readable", with_mode("authkey", 0o644)),
    _on_disk("key-of-other-cluster", changed("authkey", lambda f: f.write_bytes(bytes(range(32))))),
    _on_disk("key-rewritten", edited("authkey", "", ""), is_harmless=True),
)

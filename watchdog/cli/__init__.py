"""The command `quorumdog`: a table of verbs; each verb is a module.

Rule: a module is imported only when its verb is used, so `status` need not load pydantic and
cryptography.  The table also contains the short help texts, so `--help` imports no verb.
"""

import importlib
import os
import sys
from typing import Final, NoReturn

import click

try:
    from watchdog import __version__
except ImportError:
    sys.exit(
        "quorumdog: its package `watchdog` was overwritten or removed by another one of that name\n"
        "    why: PyPI's `watchdog` (file system events) installs into the same directory\n"
        "    do:  install quorumdog into an environment of its own: `make install`"
    )

from watchdog.cli.common.stdout import SafeStdout

VERBS: Final = {
    "run": ("watchdog.cli.daemon.run", "Run the daemon in the foreground."),
    "init": ("watchdog.cli.setup.init", "Write a configuration and a key for a new cluster."),
    "reload": ("watchdog.cli.daemon.reload", "Let the running daemon read its file again."),
    "check": ("watchdog.cli.setup.check", "Say everything that is wrong with the configuration."),
    "key": ("watchdog.cli.keys.key", "Make or replace the key that the nodes of a cluster share."),
    "status": ("watchdog.cli.monitoring.status", "Show who leads, who is there, and why not."),
    "why": ("watchdog.cli.monitoring.why", "Explain why the VIPs moved."),
    "history": ("watchdog.cli.monitoring.history", "List what happened on all nodes."),
    "nodes": ("watchdog.cli.monitoring.nodes", "List the nodes as pgpool's clients see them."),
    "node": ("watchdog.cli.members.node", "Add, remove or replace a node while the cluster runs."),
    "wait": ("watchdog.cli.monitoring.wait", "Wait for a state, a coordinator or a quorum."),
    "inform": ("watchdog.cli.checks.inform", "Tell the daemon that a node is dead or alive."),
    "switchover": (
        "watchdog.cli.maintenance.switchover",
        "Move the VIPs to another node, in order.",
    ),
    "drain": ("watchdog.cli.maintenance.drain", "Keep a node from leading while you work on it."),
    "pause": ("watchdog.cli.maintenance.pause", "Let no check move the VIPs while you work."),
    "resume": ("watchdog.cli.maintenance.resume", "End a pause."),
    "service": ("watchdog.cli.services.service", "List, restart, stop, start or test services."),
    "takeover": (
        "watchdog.cli.maintenance.takeover",
        "Let a standby lead although rows may be lost.",
    ),
    "form": ("watchdog.cli.members.form", "Go on without nodes that will not come."),
    "accept": (
        "watchdog.cli.members.accept",
        "Obey the members of the file from the next start on.",
    ),
    "hook": ("watchdog.cli.checks.hook", "Try a hook with a made-up event."),
    "replay": ("watchdog.cli.monitoring.replay", "Show step by step what a recorded node did."),
    "demo": ("watchdog.cli.demo", "Run three real nodes on this machine and break them."),
}
"""Maps a verb to the module that has its `command`, and to its short help text."""
INSTEAD: Final = {
    "help": "quorumdog --help",
    "version": "quorumdog --version",
    **{word: f"systemctl {word} quorumdog" for word in ("start", "stop", "restart", "enable")},
    **dict.fromkeys(("logs", "log", "journal"), "journalctl -u quorumdog"),
    **dict.fromkeys(("failover", "move", "migrate"), "quorumdog switchover"),
    **dict.fromkeys(("maintenance", "freeze", "disable"), "quorumdog pause --for 30m"),
    **dict.fromkeys(("unpause", "unfreeze", "continue"), "quorumdog resume"),
    **dict.fromkeys(("standby", "cordon", "evacuate"), "quorumdog drain NODE --for 2h"),
    **dict.fromkeys(("undrain", "unstandby", "uncordon"), "quorumdog drain NODE --off"),
    **dict.fromkeys(("resource", "resources"), "quorumdog service"),
    "cleanup": "quorumdog service reset",
    **dict.fromkeys(("add", "remove", "replace", "join", "member"), "quorumdog node --help"),
    **dict.fromkeys(("validate", "configtest", "test", "config"), "quorumdog check"),
}
"""Verbs of other programs, and what to type instead."""
CLUSTER: Final = "--cluster"
STDOUT: Final = "quorumdog.stdout"
ENDS_WITH_READER: Final = ("demo",)
"""Long-running verbs that may end when their reader does: no script needs their exit code."""


class MainGroup(click.Group):
    """The main group; it imports the module of a verb when the verb is used."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse as click does, but accept `--cluster NAME` after the verb too.

        A `~` in `--config=~/x` is replaced here, because shells do not do it.
        """
        args = [_home(word) for word in args]
        for index, word in enumerate(args):
            if word == CLUSTER or word.startswith(f"{CLUSTER}="):
                end = index + 1 + (word == CLUSTER)
                args = [*args[index:end], *args[:index], *args[end:]]
                break
        return super().parse_args(ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 click's interface
        """Return all verbs, in the order of the table."""
        return list(VERBS)

    def invoke(self, ctx: click.Context) -> object:
        """Run the verb. Its exit code does not depend on the reader of its output."""
        with SafeStdout() as stdout:
            ctx.meta[STDOUT] = stdout
            return super().invoke(ctx)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the command of a verb; None if there is no such verb."""
        if cmd_name not in VERBS:
            return None
        if cmd_name in ENDS_WITH_READER and STDOUT in ctx.meta:
            ctx.meta[STDOUT].restore()
        command = importlib.import_module(VERBS[cmd_name][0]).command
        assert isinstance(command, click.Command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve as click does, but suggest a verb if this one does not exist."""
        if args and args[0] not in VERBS and not args[0].startswith("-"):
            _refuse(ctx, args[0])
        return super().resolve_command(ctx, args)

    def format_commands(
        self,
        ctx: click.Context,  # noqa: ARG002 click's interface
        formatter: click.HelpFormatter,
    ) -> None:
        """Write the table of verbs without importing them."""
        with formatter.section("Verbs"):
            formatter.write_dl([(verb, text) for verb, (_, text) in VERBS.items()])


def _home(word: str) -> str:
    option, equals, value = word.partition("=")
    is_home = option.startswith("--") and value.startswith("~")
    home = os.path.expanduser(value)  # noqa: PTH111 it is still a text, not a path
    return f"{option}{equals}{home}" if is_home else word


def _refuse(ctx: click.Context, verb: str) -> NoReturn:
    import difflib  # needed only after a mistake; `status` must stay below 100 ms

    close = difflib.get_close_matches(verb.lower(), VERBS, n=1)
    hint = f"did you mean `{close[0]}`?" if close else f"there are: {', '.join(VERBS)}"
    if verb.lower() in INSTEAD:
        hint = f"type `{INSTEAD[verb.lower()]}`"
    ctx.fail(f"there is no verb `{verb}`; {hint}")


def _use(ctx: click.Context, name: str) -> None:
    """Make the verb read the file of this cluster, unless --config names another one."""
    from watchdog.cli.common import clusters

    verb = ctx.invoked_subcommand or ""
    if verb == "init":
        ctx.default_map = {verb: {"name": [name], "directory": [str(clusters.DIRECTORY / name)]}}
        return
    file = clusters.find(name)
    if file is None:
        there = ", ".join(cluster.name for cluster in clusters.known()) or "none"
        ctx.fail(f"there is no cluster `{name}` on this machine; there are: {there}")
    ctx.default_map = {verb: {"config": str(file), "file": str(file)}}
    if verb == "key":
        ctx.default_map[verb] = {
            word: {"config": str(file)} for word in ("rotate", "retire", "save")
        }


@click.group(cls=MainGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, prog_name="quorumdog", message="%(prog)s %(version)s")
@click.option(CLUSTER, metavar="NAME", help="Which cluster, on a machine that has several.")
@click.pass_context
def main(ctx: click.Context, cluster: str | None) -> None:
    """Elect one coordinator among the nodes and keep the virtual IP on it, never on two.

    A new cluster starts with `init`; then `check`, `run` and `status` on every node.  They read
    /etc/quorumdog/quorumdog.conf, or with --cluster NAME /etc/quorumdog/NAME/quorumdog.conf, unless
    --config names another file.  `quorumdog VERB --help` says more about each.
    """
    if cluster is not None:
        _use(ctx, cluster)

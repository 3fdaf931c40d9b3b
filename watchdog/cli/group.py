"""The table of subcommands, and the click group that dispatches to them.

A subcommand's module is imported only when it runs, so that most load neither pydantic nor
cryptography. The table holds the short help texts, so `--help` imports no subcommand.
"""

import gc
import importlib
import os
from typing import Final, NoReturn

import click

from watchdog import __version__
from watchdog.cli.common.output import SafeStdout

SETUP: Final = {
    "init": ("watchdog.cli.setup.init", "Write a configuration and a key for a new cluster."),
    "postgresql": (
        "watchdog.cli.postgresql.group",
        "Set up and maintain the PostgreSQL servers.",
    ),
    "check": ("watchdog.cli.setup.check", "Validate the configuration and report every error."),
    "run": ("watchdog.cli.daemon.run", "Run the daemon in the foreground."),
    "reload": ("watchdog.cli.daemon.reload", "Reload the daemon's configuration file."),
    "node": (
        "watchdog.cli.operations.node",
        "List, add, remove or replace the cluster's nodes.",
    ),
    "key": ("watchdog.cli.operations.key", "Generate or rotate the cluster's authentication key."),
    "demo": ("watchdog.cli.demo.main", "Run a local three-node cluster and inject failures."),
}
MONITORING: Final = {
    "status": (
        "watchdog.cli.monitoring.status:status_command",
        "Show the state of the cluster and its nodes.",
    ),
    "explain": ("watchdog.cli.monitoring.explain", "Explain a problem code, alarm or log event."),
    "why": ("watchdog.cli.monitoring.history:why_command", "Explain why the VIPs moved."),
    "history": (
        "watchdog.cli.monitoring.history:history_command",
        "List the events recorded on all nodes.",
    ),
    "nodes": (
        "watchdog.cli.monitoring.pgpool:nodes_command",
        "List the nodes as pgpool's clients see them.",
    ),
    "wait": (
        "watchdog.cli.monitoring.status:wait_command",
        "Wait for a state, a coordinator or a quorum.",
    ),
    "replay": ("watchdog.cli.monitoring.replay", "Replay a node's recording step by step."),
}
MAINTENANCE: Final = {
    "switchover": (
        "watchdog.cli.operations.maintenance:switchover_command",
        "Move the VIPs gracefully to another node.",
    ),
    "drill": (
        "watchdog.cli.operations.drill",
        "Prove that each standby can serve, and move back.",
    ),
    "drain": (
        "watchdog.cli.operations.maintenance:drain_command",
        "Keep the VIPs off a node for maintenance.",
    ),
    "pause": (
        "watchdog.cli.operations.maintenance:pause_command",
        "Stop health checks from moving the VIPs.",
    ),
    "resume": ("watchdog.cli.operations.maintenance:resume_command", "Cancel a pause."),
}
WORKLOADS: Final = {
    "service": ("watchdog.cli.workloads.service", "List, restart, stop, start or test services."),
    "fence": (
        "watchdog.cli.workloads.agent_test:fence_command",
        "Test the fence agent without fencing a node.",
    ),
    "hook": ("watchdog.cli.workloads.hook", "Test a hook with a sample event."),
    "inform": (
        "watchdog.cli.monitoring.pgpool:inform_command",
        "Report a node to the daemon as dead or alive.",
    ),
}
RECOVERY: Final = {
    "takeover": (
        "watchdog.cli.operations.recovery:takeover_command",
        "Make this PostgreSQL server the primary despite data loss.",
    ),
    "rejoin": (
        "watchdog.cli.operations.recovery:rejoin_command",
        "Discard this node's restored or diverged PostgreSQL data.",
    ),
    "form": (
        "watchdog.cli.operations.recovery:form_command",
        "Form a cluster without missing or lost nodes.",
    ),
    "accept": (
        "watchdog.cli.operations.recovery:accept_command",
        "Adopt the configured member list at the next start.",
    ),
}
SECTIONS: Final = {
    "Setup and configuration": SETUP,
    "Monitoring": MONITORING,
    "Maintenance": MAINTENANCE,
    "Services, hooks and fencing": WORKLOADS,
    "Disaster recovery": RECOVERY,
}
"""The subcommands by purpose, as `--help` and the manual page list them."""
VERBS: Final = {verb: entry for section in SECTIONS.values() for verb, entry in section.items()}
"""Maps each subcommand to the location of its click command, and to its short help text.

A location is written as `module:attribute`. The attribute defaults to `command`.
"""
EQUIVALENTS: Final = {
    "help": "quorumdog --help",
    "version": "quorumdog --version",
    **{word: f"systemctl {word} quorumdog" for word in ("start", "stop", "restart", "enable")},
    **dict.fromkeys(("logs", "log", "journal"), "journalctl -u quorumdog"),
    **dict.fromkeys(("failover", "move", "migrate"), "quorumdog switchover"),
    **dict.fromkeys(("maintenance", "freeze", "disable"), "quorumdog pause --for 30m"),
    **dict.fromkeys(("unpause", "unfreeze", "continue"), "quorumdog resume"),
    **dict.fromkeys(("standby", "cordon", "evacuate"), "quorumdog drain NODE --for 2h"),
    **dict.fromkeys(("undrain", "unstandby", "uncordon"), "quorumdog drain NODE --cancel"),
    **dict.fromkeys(("resource", "resources"), "quorumdog service"),
    **dict.fromkeys(("list", "members"), "quorumdog node list"),
    "stonith": "quorumdog fence test",
    "cleanup": "quorumdog service reset",
    **dict.fromkeys(("add", "remove", "replace", "join", "member"), "quorumdog node --help"),
    **dict.fromkeys(("validate", "configtest", "test", "config"), "quorumdog check"),
}
"""Subcommands that users know from other tools, and the equivalent to suggest for each."""
LOST_PEER: Final = ("form --without NODE", "continue without a node that you have powered off")
AMBIGUOUS: Final = {
    "promote": (
        ("switchover NODE", "move the VIPs and the primary gracefully"),
        ("takeover", "promote the local PostgreSQL server despite data loss"),
        ("service promote NAME", "promote a service on this node despite data loss"),
        LOST_PEER,
    ),
    "fenced": (("service fenced NODE", "start the services without the fence agent"), LOST_PEER),
    "cancel": (
        ("drain NODE --cancel", "cancel a drain"),
        ("pause --cancel", "cancel a pause"),
        ("switchover --cancel", "cancel a scheduled switchover"),
    ),
}
"""Words that could mean several commands. Their risks differ, so the user must choose."""
CLUSTER: Final = "--cluster"
STDOUT: Final = "quorumdog.stdout"
EXITS_ON_BROKEN_PIPE: Final = ("demo",)
"""The long-running commands that may die on a broken pipe, as no script needs their exit code."""


class MainGroup(click.Group):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Normalize the command line before click parses it.

        `--cluster NAME` is moved to the front, so that it also works after the subcommand. The `~`
        in `--option=~/x` is expanded, because shells leave it alone in that position.
        """
        args = [_expand_home(word) for word in args]
        for index, word in enumerate(args):
            if word == CLUSTER or word.startswith(f"{CLUSTER}="):
                end = index + 1 + (word == CLUSTER)
                args = [*args[index:end], *args[:index], *args[end:]]
                break
        return super().parse_args(ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 click's interface
        return list(VERBS)

    def invoke(self, ctx: click.Context) -> object:
        """Run the subcommand so that a closed stdout pipe does not change its exit code."""
        with SafeStdout() as stdout:
            ctx.meta[STDOUT] = stdout
            return super().invoke(ctx)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in VERBS:
            return None
        if cmd_name in EXITS_ON_BROKEN_PIPE and STDOUT in ctx.meta:
            ctx.meta[STDOUT].restore()
        module, _, name = VERBS[cmd_name][0].partition(":")
        command = getattr(importlib.import_module(module), name or "command")
        assert isinstance(command, click.Command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Suggest an alternative if the subcommand does not exist."""
        if args and args[0] not in VERBS and not args[0].startswith("-"):
            _fail_unknown_command(ctx, args[0])
        if args[:1] == ["run"]:  # before its imports, which take most of the start's time
            from watchdog.cli.common import inherited

            ctx.with_resource(inherited.sighup_deferred())
            gc.disable()  # the exec frees all memory
            ctx.call_on_close(gc.enable)
        return super().resolve_command(ctx, args)

    def format_commands(
        self,
        ctx: click.Context,  # noqa: ARG002 click's interface
        formatter: click.HelpFormatter,
    ) -> None:
        width = max(map(len, VERBS))
        for title, verbs in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(verb.ljust(width), text) for verb, (_, text) in verbs.items()])


def _expand_home(word: str) -> str:
    option, equals, value = word.partition("=")
    is_home = option.startswith("--") and value.startswith("~")
    home = os.path.expanduser(value)  # noqa: PTH111 the value is still a string, not a Path
    return f"{option}{equals}{home}" if is_home else word


def _fail_unknown_command(ctx: click.Context, subcommand: str) -> NoReturn:
    import difflib  # needed only after a mistake

    close = difflib.get_close_matches(subcommand.lower(), VERBS, n=1)
    hint = f"did you mean `{close[0]}`?" if close else f"available commands: {', '.join(VERBS)}"
    if subcommand.lower() in EQUIVALENTS:
        hint = f"type `{EQUIVALENTS[subcommand.lower()]}`"
    if choices := AMBIGUOUS.get(subcommand.lower()):
        hint = "choose one:" + "".join(f"\n  quorumdog {one:<21} {text}" for one, text in choices)
    ctx.fail(f"unknown command `{subcommand}`; {hint}")


def _select_cluster(ctx: click.Context, name: str) -> None:
    """Make the configuration file of the cluster `name` the default value of `--config`."""
    from watchdog.cli.common import clusters

    subcommand = ctx.invoked_subcommand or ""
    if subcommand == "init":
        ctx.default_map = {
            subcommand: {"name": [name], "directory": [str(clusters.DIRECTORY / name)]}
        }
        return
    file = clusters.find(name)
    if file is None:
        available = ", ".join(cluster.name for cluster in clusters.known()) or "none"
        ctx.fail(f"there is no cluster `{name}` on this machine; available clusters: {available}")
    command = main.get_command(ctx, subcommand)
    assert command is not None
    ctx.default_map = {subcommand: _config_defaults(command, str(file))}


def _config_defaults(command: click.Command, file: str) -> dict[str, object]:
    """Return the click `default_map` that makes `file` the default of `--config` in `command`.

    A group that has this option itself passes the value on to its subcommands.
    """
    for param in command.params:
        if param.name and "--config" in param.opts:
            return {param.name: file}
    subcommands = command.commands if isinstance(command, click.Group) else {}
    return {name: _config_defaults(one, file) for name, one in subcommands.items()}


@click.group(cls=MainGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, prog_name="quorumdog", message="%(prog)s %(version)s")
@click.option(CLUSTER, metavar="NAME", help="The cluster to use, if this host runs several.")
@click.pass_context
def main(ctx: click.Context, cluster: str | None) -> None:
    """Elect one coordinator among the nodes and keep the virtual IPs on that node only.

    Create a cluster with `init`, then use `check`, `run` and `status` on every node. The default
    configuration file is /etc/quorumdog/quorumdog.conf, or /etc/quorumdog/NAME/quorumdog.conf with
    --cluster NAME. Run `quorumdog COMMAND --help` for details.
    """
    if cluster is not None:
        _select_cluster(ctx, cluster)

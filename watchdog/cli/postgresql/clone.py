"""`quorumdog postgresql clone`: makes the local server a standby by copying the primary.

This module parses the options, asks for confirmation and prints the progress. `new_standby` does
the copying.
"""

import os
import re
import signal
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

import click

from watchdog.cli.common import clusters
from watchdog.cli.common.arguments import HintingCommand
from watchdog.cli.common.local import REFUSED_CODE, fail, printable
from watchdog.cli.common.output import rough_duration, rough_size
from watchdog.cli.postgresql.shared import (
    FAILURES,
    OPTIONS,
    ServerNode,
    confirm,
    exit_on_failure,
    keeper_record,
    replication_password,
    server_node,
)
from watchdog.resources.postgresql import postmaster, volumes
from watchdog.resources.postgresql.admin import clone, installation, new_standby
from watchdog.resources.postgresql.admin.commands import AdminError, ExitStatusError
from watchdog.resources.postgresql.admin.new_standby import CloneRequest, NewStandby
from watchdog.resources.postgresql.admin.preparing import in_session
from watchdog.resources.postgresql.registration import REPORT
from watchdog.resources.postgresql.rules import conninfo, requirements, synchronous
from watchdog.resources.postgresql.wal_volume import shrink_to_fit

INTERRUPTED_CODE: Final = 130
RATES_KIB: Final = range(32, (1 << 20) + 1)
"""The values of --max-rate that pg_basebackup accepts, in KiB per second."""
WINDOW_S: Final = 30.0
"""The displayed copy rate is averaged over this many seconds."""
LINE_EVERY_S: Final = 5.0
RUNNING: Final = "`quorumdog postgresql clone` is running"
UNCHANGED: Final = "nothing was changed"
_rate: Final = re.compile(r"(\d{1,9}(?:\.\d+)?) ?([kmg])(?:i?b)?(?:/s)?", re.IGNORECASE)


def parse_rate(text: str) -> int:
    """Convert a rate such as `50M` to KiB per second. Raises ValueError."""
    found = _rate.fullmatch(text)
    rate = int(float(found[1]) * 1024 ** "kmg".index(found[2].lower())) if found else 0
    if rate not in RATES_KIB:
        raise ValueError("write bytes per second with a unit, from 32k to 1G, such as 50M")
    return rate


def _setting(text: str) -> tuple[str, str]:
    if not (found := re.fullmatch(r"([A-Za-z_][\w.]*)=(.*)", text)):
        raise ValueError("write NAME=VALUE, such as shared_buffers=1GB")
    name = found[1].lower()
    if name in ("data_directory", "primary_conninfo") or name.startswith("recovery_target"):
        raise ValueError(f"quorumdog sets {name} itself")
    return name, found[2]


def _mapping(text: str) -> tuple[Path, Path]:
    if not (found := re.fullmatch(r"(/.*)=(/.*)", text)):
        raise ValueError("write OLD=NEW with two absolute paths")
    return Path(found[1]), Path(found[2])


def _login(text: str) -> dict[str, str]:
    try:
        options = conninfo.read(text)
    except ValueError:
        raise ValueError("write libpq parameters, such as 'user=repl port=5433'") from None
    if options.keys() & conninfo.SECRETS:
        raise ValueError("other users can see a command line; use PGPASSWORD or passfile=FILE")
    if options.keys() & {"host", "hostaddr"}:
        raise ValueError("the primary is found among the members; see `hosts` in [postgresql]")
    return options


COPY_OPTIONS: Final = (
    click.Option(
        ["--login"],
        type=_login,
        metavar="PARAMETERS",
        help="libpq parameters for the primary, such as 'user=repl port=5433'.",
    ),
    click.Option(
        ["--setting", "-c", "overrides"],
        type=_setting,
        multiple=True,
        metavar="NAME=VALUE",
        help="A PostgreSQL setting in which this server differs; may be repeated.",
    ),
)


@click.command("clone", cls=HintingCommand, params=[*OPTIONS, *COPY_OPTIONS])
@click.option(
    "--max-rate",
    type=parse_rate,
    metavar="RATE",
    help="Limit the copy to this many bytes per second, such as 50M.",
)
@click.option("--accept-loss", is_flag=True, help="Also replace data that the primary lacks.")
@click.option(
    "--if-needed", is_flag=True, help="Do nothing if this node has the cluster's database."
)
@click.option("--keep-configuration", is_flag=True, help="Keep this server's configuration files.")
@click.option(
    "--tablespace-mapping",
    type=_mapping,
    multiple=True,
    metavar="OLD=NEW",
    help="Put the primary's tablespace OLD into the directory NEW; may be repeated.",
)
def command(  # noqa: PLR0913 one for each option
    *,
    yes: bool,
    config: str,
    node: str | None,
    settings: tuple[str, ...],
    max_rate: int | None,
    accept_loss: bool,
    if_needed: bool,
    login: dict[str, str] | None,
    overrides: tuple[tuple[str, str], ...],
    keep_configuration: bool,
    tablespace_mapping: tuple[tuple[Path, Path], ...],
) -> None:
    """Create or replace this node's standby.

    Copies the primary's data, tablespaces and configuration, and returns once the standby streams.
    Existing data is replaced only after confirmation, and kept until then. The command never
    replaces a running primary, works with or without the daemon, and can be interrupted and
    repeated.

    Exit code: 0 the standby streams, 1 refused or failed, 2 invalid options or configuration, 130
    interrupted.
    """
    server = server_node(config, node, settings)
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            signal.signal(number, signal.default_int_handler)
    os.umask(0o077)
    run = _Run(server, clusters.unit_of(Path(config)), max_rate or 0)
    try:
        with exit_on_failure(UNCHANGED):
            request = request_for(server, login or {})._replace(
                settings=dict(overrides),
                tablespaces=dict(tablespace_mapping),
                keeps_configuration=keep_configuration,
            )
            run.execute(request, yes=yes, accept_loss=accept_loss, if_needed=if_needed)
    except KeyboardInterrupt:
        run.exit(INTERRUPTED_CODE, "interrupted")


def request_for(server: ServerNode, login: dict[str, str]) -> CloneRequest:
    own, status, hosts = server.plan.node, server.status, server.postgresql.hosts or {}
    sources = {name: address for name, address in server.servers.items() if name != own.name}
    leader = status["coordinator"] if status and status["coordinator_ready"] else None
    if leader is not None and leader in sources:
        sources = {leader: sources[leader]}
    if not sources:
        raise AdminError(
            "no other member has a PostgreSQL server\nadd the primary's node to [nodes]"
        )
    password = os.environ.get("PGPASSWORD")
    credentials, password_source = ({"password": password}, "PGPASSWORD") if password else ({}, "")
    if server.postgresql.password_file and not login.keys() & {"user", "passfile"}:
        credentials = {"user": server.postgresql.replication_user}
        credentials["password"] = replication_password(server)
        password_source = server.postgresql.password_file
    address = next(one.address for one in own.members if one.name == own.name)
    return CloneRequest(
        node=own.name,
        data=server.data,
        state_file=Path(own.data_dir, installation.ADOPTION_FILE),
        addresses=[address, *filter(None, [hosts.get(own.name)])],
        vips=[vip.address for vip in server.plan.vips],
        sources=sources,
        hosts=hosts,
        record=keeper_record(server).record,
        login=credentials | login,
        password_source=password_source,
        settings={},
        tablespaces={},
        keeps_configuration=False,
    )


class CopyMeter:
    """Formats the progress of copying the primary: bytes copied, transfer rate and time left."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, int]] = deque()

    def describe(self, now_s: float, done: int, total: int) -> str:
        samples = self._samples
        if not samples or done != samples[-1][1] or now_s - samples[-1][0] > LINE_EVERY_S:
            samples.append((now_s, done))
        while len(samples) > 2 and now_s - samples[0][0] > WINDOW_S:
            samples.popleft()
        text = f"{rough_size(done)} of {rough_size(total)} ({100 * done // max(total, 1)}%)"
        (began_s, first), (last_s, _) = samples[0], samples[-1]
        if done == first:
            return text
        rate = (done - first) / (last_s - began_s)
        # The rate at the very beginning says little about the rest.
        is_steady = 10 * done >= total or last_s - began_s >= WINDOW_S / 2
        estimate = rough_duration((total - done) / rate) if is_steady else "estimating the time"
        left = f", {estimate} left" if done < total else ""
        return f"{text}, {rough_size(rate)}/s{left}"


class _Run:
    """One run of `clone`. It tracks what has been changed, so that an error message can say so."""

    def __init__(self, server: ServerNode, unit: str, max_rate_kib: int) -> None:
        self._server, self._unit, self._max_rate_kib = server, unit, max_rate_kib
        self._report = Path(server.plan.node.run_dir, REPORT)
        self._meter = CopyMeter()
        self._is_line_open = self._is_copied = self._was_running = False
        self._line_due_s = 0.0
        self._outcome = UNCHANGED

    def execute(
        self, request: CloneRequest, *, yes: bool, accept_loss: bool, if_needed: bool
    ) -> None:
        """Check the request, print the plan, ask for confirmation, and clone the primary.

        The lock that keeps others from working on the data directory is released during the prompt,
        because the daemon may need it meanwhile. The checks are therefore repeated after the
        answer.
        """
        status, name = self._server.status, request.node
        if status and status["coordinator"] == name:
            if if_needed:
                self._say(f"{name} has the primary: nothing to change")
                return
            raise AdminError(
                f"{name} is the coordinator, and a clone never replaces the primary\n"
                "run this on a standby's node, or run `quorumdog switchover` first"
            )
        with new_standby.locked(request) as job:
            if if_needed and job.has_the_database():
                self._say(f"{name} has the cluster's database: nothing to change")
                return
            job.connect()
            if job.is_installed and not request.settings and self._resume(job):
                return
            job.check()
            if job.loss and not accept_loss:
                raise AdminError(
                    f"{request.data} {job.loss}\nif that data is not needed, or you have a backup "
                    "of it, add --accept-loss"
                )
            self._say(*_plan(job, request))
            if yes or not job.local.exists:
                self._clone(job)
                return
            agreed = job.local.system, job.source.system, job.loss
        confirm(f"Replace the data in {request.data}?", yes=False)
        with new_standby.locked(request) as job:
            job.connect()
            job.check()
            if agreed != (job.local.system, job.source.system, job.loss):
                raise AdminError("the data has changed since the question\nrun the command again")
            self._clone(job)

    def _resume(self, job: NewStandby) -> bool:
        self._say("an earlier clone has installed its copy")
        try:
            self._finish(job)
        except AdminError as error:
            self._say(f"that copy does not work: {error}")
            return False
        return True

    def _clone(self, job: NewStandby) -> None:
        installation.write_report(self._report, RUNNING)
        self._was_running = job.local.is_running
        self._outcome = "no data was discarded; run the command again"
        try:
            self._say(f"waiting for a checkpoint on {job.source_node}")
            self._meter.describe(time.monotonic(), 0, 0)
            self._line_due_s = time.monotonic() + LINE_EVERY_S / 2
            job.replace(self._max_rate_kib, self._on_copy, self._say)
            self._outcome = (
                "the copy is installed: run the command again, or let the daemon continue"
            )
            if job.local.exists:
                self._outcome += f"\nuntil then the old data is in {self._server.data / clone.OLD}"
            self._finish(job)
        except ExitStatusError as error:
            name, cause = error.name, error.summary
            if re.search(r"[^\w./]\./", cause):  # the primary's messages may be translated
                cause += f"\nfirst correct that in the data directory on {job.source_node}"
            self.exit(REFUSED_CODE, f"{name} failed: {cause.replace(f'{name}: error: ', '')}")
        except (AdminError, OSError, ValueError) as error:
            self.exit(REFUSED_CODE, str(error))
        finally:
            installation.write_report(self._report, "")

    def _finish(self, job: NewStandby) -> None:
        name, source = self._server.name, job.source_node
        if job.start(self._say):
            self._say(f"{name} is a standby, and streams from {source}")
        else:
            self._say(f"{name} is a delayed standby, and streams from {source} after that delay")
        with suppress(AdminError, ValueError):
            names = job.source.replication("SHOW synchronous_standby_names").strip()
            is_delayed = job.instance.setting("recovery_min_apply_delay") != "0"
            self._say(
                describe_synchronous(names, job.application_name, source, is_delayed=is_delayed)
            )
        self._say(*(f"warning: {text}" for text in self._fit_wal(job)))
        if self._server.status is None:
            self._say(f"next: systemctl enable --now {self._unit}")

    def _fit_wal(self, job: NewStandby) -> list[str]:
        data, wanted = self._server.data, self._server.postgresql.wal_keep_mib
        try:
            return in_session(job.instance, lambda one: shrink_to_fit(one, data, wanted))
        except FAILURES as error:
            cause = str(error).partition("\n")[0] or "timeout"
            return [f"cannot check that wal_keep_size fits the volume of pg_wal: {cause}"]

    def _on_copy(self, done: int, total: int) -> None:
        now_s = time.monotonic()
        text = self._meter.describe(now_s, done, total)
        is_due = now_s >= self._line_due_s or (done == total and not self._is_copied)
        if is_due:
            self._line_due_s, self._is_copied = now_s + LINE_EVERY_S, done == total
            installation.write_report(self._report, f"{RUNNING}: {text}")
        if sys.stdout.isatty():
            self._is_line_open = True
            with suppress(OSError):
                click.echo(f"\r  {text}\x1b[K", nl=False)
        elif is_due:
            self._say(f"  {text}")

    def _say(self, *lines: str) -> None:
        with suppress(OSError):  # the terminal is gone
            for line in ("", *lines) if self._is_line_open else lines:
                click.echo(printable(line))
        self._is_line_open = False

    def exit(self, code: int, problem: str) -> NoReturn:
        self._say()
        lines = f"{problem}\n{self._outcome}".splitlines()
        with suppress(OSError):
            if self._was_running and postmaster.find(self._server.data) is None:
                lines.append("the local server is stopped, and will start as a standby")
        fail(code, *map(printable, lines))


def _plan(job: NewStandby, request: CloneRequest) -> Iterator[str]:
    source, local = job.source_node, job.local
    size = f", about {rough_size(job.backup.size)}" if job.backup.size else ""
    version = f"PostgreSQL {job.instance.version}"
    yield f"primary:        {source} ({request.sources[source]}), {version}{size}"
    if job.loss:
        present = f"{job.loss}; that WILL BE LOST"
    elif job.is_member:
        present = "holds a former primary" if local.was_primary else "holds a standby"
    elif local.exists:
        present = "holds another database cluster, without tables"
    else:
        present = "is empty" if request.data.exists() else "will be created"
    yield f"data:           {request.data} {present}"
    if local.is_running:
        yield "                its server runs until the copy is complete"
    yield f"WAL:            {(request.data / 'pg_wal').resolve()}"
    unmounted = {one.directory for one in volumes.tablespaces(request.data) if not one.is_mounted}
    for one in job.backup.tablespaces:
        note = "" if one.directory.exists() else " will be created"
        if not note and one.directory in unmounted:
            note = " lacks this server's data: if it has a volume, mount that first"
        yield f"tablespace:     {one.directory}{note}"
    what = "is kept" if request.keeps_configuration else f"gets the files of {source}"
    yield f"configuration:  {job.instance.config.parent} {what}"
    if job.omitted:
        names = ", ".join(job.omitted)
        yield f"                except {names}, which may be secret; copy what this server needs"
    for warning in requirements.version_warnings(job.source.major):
        yield f"warning: {warning.cause}; {warning.remedy}"


def describe_synchronous(
    names: str, standby: str, primary: str, *, is_delayed: bool = False
) -> str:
    """Explain what the primary's `synchronous_standby_names` means for the new standby."""
    listed = {name.lower() for name in synchronous.read(names).names}
    if not listed:
        return (
            "synchronous_standby_names is empty, so commits wait for no standby now; if you ran "
            "`prepare --synchronous`, the daemon sets it once enough standbys have caught up"
        )
    if listed & {standby.lower(), synchronous.ANY_NAME}:
        return f"synchronous_standby_names is '{names}', which includes {standby}"
    if synchronous.is_managed(names):
        when = "only if it has too few other standbys" if is_delayed else "once it has caught up"
        return f"quorumdog adds {standby} to synchronous_standby_names {when}"
    return (
        f"synchronous_standby_names stays '{names}', so {standby} confirms no commits; "
        f"add it on {primary}"
    )

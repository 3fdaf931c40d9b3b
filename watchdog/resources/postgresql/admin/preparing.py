"""Reads the facts for `rules.preparation` from the local primary, and applies its plan.

The server never gets the password in a statement, only its verifier, and in a session that neither
logs nor tracks statements. Call everything as the data's owner. It raises AdminError and PG_ERRORS.
"""

import asyncio
import json
import os
import secrets
import shutil
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, TypeVar

from watchdog.resources.postgresql import alter_system, files, postmaster
from watchdog.resources.postgresql.admin import durable
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.owner import AdminError
from watchdog.resources.postgresql.client import host_lookup
from watchdog.resources.postgresql.client.remote_login import REWIND_FUNCTIONS, RemoteLogin
from watchdog.resources.postgresql.client.session import PgRefusedError, PgSession
from watchdog.resources.postgresql.rules import (
    access,
    configuration_export,
    conninfo,
    names_override,
    preparation,
    requirements,
)
from watchdog.resources.postgresql.rules.conninfo import literal
from watchdog.resources.postgresql.rules.durability import COMMITS_WAIT
from watchdog.resources.postgresql.rules.preparation import Preparation, Role, ServerFacts

LIMIT_S: Final = 30.0
PEER_S: Final = 2
SALT_SIZE: Final = 16
GRANTS: Final = (
    ("CONNECT", "DATABASE", "postgres"),
    *(("EXECUTE", "FUNCTION", name) for name in REWIND_FUNCTIONS),
)
SESSION: Final = "SET track_activities = off; SET synchronous_commit = local"
"""A commit must not wait for a synchronous standby that does not exist yet."""
FACTS: Final = f"""
SELECT (SELECT json_object_agg(name, setting) FROM pg_settings
        WHERE name = ANY ('{{{",".join(preparation.SHOWN)}}}')),
       current_setting('{names_override.SAVED}', true), {access.INVALID_RULE}, {COMMITS_WAIT},
       (SELECT json_agg(DISTINCT concat(address, '/' || netmask)) FROM pg_hba_file_rules
        WHERE auth_method = 'trust' AND address !~ '^(127[.]|::1$|localhost$|samehost$)')
"""  # noqa: S608 constants only
ROLE: Final = """
SELECT {}, rolpassword, rolsuper,
       CASE WHEN NOT rolcanlogin THEN 'LOGIN' END,
       CASE WHEN NOT rolreplication THEN 'REPLICATION' END,
       CASE WHEN rolconnlimit = 0 THEN 'CONNECTION LIMIT -1' END,
       CASE WHEN rolvaliduntil < now() THEN 'VALID UNTIL ''infinity''' END
FROM pg_authid WHERE rolname = {}
"""
PENDING: Final = """
SELECT json_object_agg(name, current_setting(name, true)) FROM pg_file_settings
WHERE error <> '' AND current_setting(name, true) IS NOT NULL
"""
STARTED: Final = (
    "SELECT extract(epoch FROM pg_postmaster_start_time()) WHERE NOT pg_is_in_recovery()"
)
Result = TypeVar("Result")


class Preparer:
    def __init__(self, instance: Installation, user: str, password: str) -> None:
        self._instance = instance
        self._user = user
        self._password = password
        self._passfile = instance.data / conninfo.PASSFILE

    def facts(self) -> ServerFacts:
        """Describe the server. Fail if it could not store or load a change."""
        values, saved, invalid, waits, trusted = self.ask(FACTS)
        running = json.loads(values or "") | {names_override.SAVED: saved or ""}
        if invalid:
            raise AdminError(f"{running['hba_file']} is invalid: {invalid}\ncorrect it first")
        try:
            configured = {name: self._instance.setting(name) for name in preparation.CHECKED}
        except AdminError as error:
            raise AdminError(
                f"the server could not restart: {error}\n"
                "first correct the errors that the view pg_file_settings shows"
            ) from None
        role = self._role()
        listed = f"{running['listen_addresses']},{configured['listen_addresses']}"
        hosts = {*preparation.listed_hosts(listed)} - {"*"}
        return ServerFacts(
            running=running,
            configured=configured,
            hba=_read(Path(running["hba_file"])),
            role=role,
            missing_grants=self._missing_grants(self._user if role else "public"),
            has_export=role is not None and self._has_export(),
            has_passfile=durable.read(self._passfile) == conninfo.passfile_with(self._password)
            and not self._passfile.stat().st_mode & 0o077,
            host_addresses={host: host_lookup.resolve(host) for host in hosts},
            trusted=json.loads(trusted or "[]"),
            commits_wait=waits == "t",
        )

    def _role(self) -> Role | None:
        row = self.ask(ROLE.format(access.policy_query(self._user), literal(self._user)))
        if not row:
            return None
        policy, verifier, is_superuser, *lacks = row
        return Role(
            access.policy_of(json.loads(policy or "")),
            access.is_password_of(verifier or "", self._user, self._password),
            is_superuser == "t",
            tuple(filter(None, lacks)),
        )

    def _missing_grants(self, user: str) -> list[str]:
        tests = (
            f"has_{kind}_privilege({literal(user)}, '{on}', '{to}')" for to, kind, on in GRANTS
        )
        granted = zip(GRANTS, self.ask(f"SELECT {', '.join(tests)}"), strict=True)
        return ["{} ON {} {}".format(*grant) for grant, has in granted if has != "t"]

    def _has_export(self) -> bool:
        as_role = f"SET ROLE {access.identifier(self._user)}; {configuration_export.METHOD}"
        is_current = self.ask(configuration_export.IS_CURRENT) == ("t",)
        return is_current and self.ask(as_role) == ("function",)

    def pending_settings(self) -> dict[str, str]:
        """Return the running values of the changed settings that wait for a restart."""
        return dict(json.loads(self.ask(PENDING)[0] or "{}"))

    def require_tls_files(self) -> None:
        """A reload tolerates a missing certificate, but a start does not."""
        values = {name: self._instance.setting(name) for name in ("ssl", *requirements.TLS_FILES)}
        for name, file in requirements.tls_files(values).items():
            if not os.access(self._instance.data / file, os.R_OK, effective_ids=True):
                raise AdminError(
                    f"the server could not restart: it cannot read {file}\ncorrect {name}"
                )

    def require_writable(self, steps: Preparation, facts: ServerFacts) -> None:
        data, wal = self._instance.data, 2 * int(facts.running["wal_segment_size"])
        needed = {data: requirements.FREE_MIN, data / "pg_wal": wal}
        if steps.rules:
            needed[Path(facts.running["hba_file"]).resolve().parent] = requirements.FREE_MIN
        for directory, size in needed.items():
            if not os.access(directory, os.W_OK, effective_ids=True):
                owner = self._instance.owner.name
                raise AdminError(
                    f"{owner} cannot write to {directory}\nmake it writable for {owner}"
                )
            require_space(directory, size)

    def require_no_other_primary(self, peers: Mapping[str, str]) -> None:
        """Fail if a primary on another node accepts the password. This only catches mistakes."""
        own, options = "", {"user": self._user}
        with suppress(AdminError, FileNotFoundError):  # there may be no database yet
            own = self._instance.query(STARTED)
            options["port"] = self._instance.setting("port")
        for node, host in peers.items():
            login, started = (
                RemoteLogin(options | {"host": host, "password": self._password}, PEER_S),
                "",
            )
            with suppress(AdminError):
                args = "-XAtqw", "-c", STARTED, login.database
                started = self._instance.run("psql", *args, extra=login.environment).strip()
            if started not in ("", own):
                raise AdminError(
                    f"{node} already has the primary of this cluster\n"
                    "to make this node its standby, run `quorumdog postgresql clone`"
                )

    def apply(self, steps: Preparation, facts: ServerFacts) -> None:
        """Make the changes that precede the restart, and reload the configuration."""
        statements, role = list(steps.statements), access.identifier(self._user)
        if steps.creates_export:
            statements += configuration_export.CREATE
            statements += [f"GRANT {grant} TO {role}" for grant in configuration_export.GRANTS]
        if steps.sets_password:
            verifier = access.scram_verifier(self._password, secrets.token_bytes(SALT_SIZE))
            statements.append(f"ALTER ROLE {role} PASSWORD '{verifier}'")
        file = Path(facts.running["hba_file"]).resolve()

        async def change(session: PgSession) -> None:
            await session.ask(SESSION)
            await session.ask(";".join(statements))  # one transaction
            if steps.writes_passfile:
                durable.write(self._passfile, conninfo.passfile_with(self._password), 0o600)
            if steps.rules:
                durable.write(file, access.with_block(_read(file), steps.rules))
            await alter_system.apply(session, steps.settings)

        self._in_session(change)

    def ask(self, query: str, limit_s: float = LIMIT_S) -> tuple[str | None, ...]:
        return self._in_session(lambda session: session.ask(query), limit_s)

    def _in_session(
        self, work: Callable[[PgSession], Awaitable[Result]], limit_s: float = LIMIT_S
    ) -> Result:
        server, owner = postmaster.find(self._instance.data), self._instance.owner.name
        if server is None:
            raise AdminError("the server has stopped\nsee its log")

        async def run() -> Result:
            async with asyncio.timeout(limit_s):
                with closing(await PgSession.log_in(server, owner)) as session:
                    return await work(session)

        try:
            return asyncio.run(run())
        except PgRefusedError as error:
            if not error.code.startswith(("28", "42501", "3D")):  # login, privilege, database
                raise
            raise AdminError(
                f"the server refuses {owner}: {error}\nthat user must be able to log in to the "
                "database postgres as a superuser without a password,\n"
                f"as with `local all {owner} peer` at the top of pg_hba.conf"
            ) from None


def copy_warnings(data: Path) -> Iterator[str]:
    """Yield what a base backup of `data` fails on or omits. `clone` cannot see that from afar."""
    for problem in requirements.rejoin_problems(
        "copy", files.unreadable_entries(data), can_rewind=True
    ):
        yield f"`clone` will fail: {problem.cause}; {problem.remedy}"
    wal = data / "pg_wal"
    if wal.is_symlink() or wal.is_mount():
        yield (
            f"the WAL is kept apart, in {wal.resolve()}, and a standby does not inherit that; "
            "make its pg_wal a link or a mount point before `clone`"
        )


def require_space(directory: Path, size: int = requirements.FREE_MIN) -> None:
    if (free := shutil.disk_usage(directory).free) < size:
        raise AdminError(
            f"the disk of {directory} is full: {free >> 10} KiB are free, and "
            f"{size >> 10} KiB are needed\nfree some space"
        )


def _read(file: Path) -> str:
    """Read a file without translating its line endings."""
    return file.read_bytes().decode(errors="surrogateescape")

"""Decides whether `quorumdog postgresql clone` may replace a node's data, and with which settings.

A confirmation suffices for data that the primary has too, and for a database without tables.
Anything that may exist nowhere else is a *loss*, which the operator must accept explicitly.

The module also has the SQL with which a new standby reads the primary's configuration.

A base backup omits files outside the data directory, and `pg_read_server_files` would expose every
file of the server's user. So `prepare` creates a function without arguments that returns only the
configuration. Debian's directory may also hold secrets, so it yields only the files that
the configuration includes, and the scripts and certificates that a setting names; never a private
key. A superuser needs no such function, runs the same code in a DO block, and gets every file.
"""

import json
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules import conninfo, requirements
from watchdog.resources.postgresql.rules.server import PrimaryRecord
from watchdog.resources.postgresql.rules.settings import listed_hosts

OF_THE_MACHINE: Final = (
    "cluster_name",
    "external_pid_file",
    "stats_temp_directory",
    "unix_socket_directories",
)
"""Settings for which a local value takes precedence over the primary's."""
OF_THE_STANDBY: Final = ("primary_slot_name", "recovery_min_apply_delay", conninfo.TOPOLOGY_SETTING)
"""Settings that a clone never copies from the primary. They apply to one standby only, and the
primary may still have them from its own time as a standby."""
WILDCARDS: Final = frozenset(("*", "0.0.0.0", "::"))  # noqa: S104 only compared
LOOPBACK: Final = frozenset(("localhost", "127.0.0.1", "::1"))


class LocalData(NamedTuple):
    """What the data directory holds before the clone replaces it."""

    exists: bool = False
    system: int = 0
    """The system identifier of the database; 0 if `pg_control` cannot be read."""
    timeline: int = 0
    was_primary: bool = False
    """The server last ran as a primary, or still does."""
    is_running: bool = False
    has_tables: bool = False
    is_prepared: bool = False


def is_primary(local: LocalData, record: PrimaryRecord | None, system: int = 0) -> bool:
    """True if a primary runs here, other than the unused one that a package has created.

    `system` is the identifier of the server to copy, if that is known.
    """
    is_ours = local.is_prepared or local.system in (system, record and record.system)
    return local.is_running and local.was_primary and (is_ours or local.has_tables)


def loss(local: LocalData, source: PrimaryRecord, record: PrimaryRecord | None, node: str) -> str:
    """Return why replacing the `local` data with a copy of `source` may lose commits; or "".

    `record` is the last primary that `node` has stored. The caller also compares the WAL of both.
    """
    if not local.exists:
        return ""
    if not local.system:
        return "holds a damaged database, which cannot be compared with the primary"
    if local.system != source.system:
        is_recorded = record is not None and record.system == local.system
        if local.has_tables or local.is_prepared or is_recorded:
            return (
                f"holds another database cluster (system identifier {local.system}; "
                f"{source.node} has {source.system})"
            )
        return ""
    is_last = record is not None and record.node == node and record.system == source.system
    if (local.was_primary and local.timeline >= source.timeline) or (
        record and is_last and record.timeline >= source.timeline
    ):
        return f"holds the last primary, which {source.node} has not replaced by a failover"
    if local.timeline > source.timeline:
        return f"is on timeline {local.timeline}, so {source.node} may be an old primary"
    return ""


def node_settings(
    primary: Mapping[str, str],
    local: Mapping[str, str],
    addresses: Collection[str],
    vips: Collection[str],
    *,
    is_member: bool,
) -> dict[str, str | None]:
    """Return the settings in which this node must differ from the `primary`; None for a default.

    `addresses` are this node's. `is_member` means that `local` belongs to the same database.
    """
    found: dict[str, str | None] = dict.fromkeys((*OF_THE_STANDBY, *requirements.RECOVERY_SETTINGS))
    kept = OF_THE_MACHINE + ((*OF_THE_STANDBY, *requirements.TLS_FILES) if is_member else ())
    found |= {name: local[name] for name in kept if local.get(name)}
    theirs, ours = (_hosts(one.get("listen_addresses", "")) for one in (primary, local))
    if not theirs & WILDCARDS:
        hosts = ours if ours & WILDCARDS else {*ours, *addresses, *theirs & {*LOOPBACK, *vips}}
        found["listen_addresses"] = ",".join(sorted(hosts))
    if primary.get("hot_standby", "").lower() in requirements.FALSE:
        found["hot_standby"] = "on"
    return {name: value for name, value in found.items() if value != primary.get(name)}


def _hosts(listen_addresses: str) -> set[str]:
    return {*listed_hosts(listen_addresses)} - {""}


def login_advice(error: str, node: str, source: str, port: str, password: str) -> str:
    """Explain libpq's `error` from a login of `node` to `source`, and give the remedy on line 2."""
    prepare = "run `quorumdog postgresql prepare` on the primary"
    reason = error.partition("FATAL:")[2].split(" connection to server")[0].strip() or error
    if "no password supplied" in error:
        return f"{source} requires a password\nput it into {password}, or set PGPASSWORD"
    if "password authentication" in error:
        return (
            f"{source} rejects the login: {reason}\n"
            f"{password} must have the primary's password; if it does, {prepare}"
        )
    if "pg_hba.conf" in error:
        return (
            f"{source} does not admit {node}: {reason}\n"
            f"for a new member run `quorumdog node add` first; otherwise {prepare}"
        )
    if "Connection refused" in error:
        return (
            f"{source} refuses connections on port {port}: its server is down or does not listen "
            f"there, or a firewall rejects them\n{prepare}; for another port, add --login port=PORT"
        )
    if any(text in error for text in ("timeout expired", "timed out", "No route", "unreachable")):
        return (
            f"{source} does not answer on port {port}\nstart it, or open that port in the firewall"
        )
    return f"cannot log in to {source}: {reason}\n{prepare}, or correct the login with --login"


# --- reading the primary's configuration

EXPORT_FUNCTION: Final = "quorumdog.configuration()"
_CODE: Final = """
DECLARE
  main text := current_setting('config_file');
  home text := regexp_replace(main, '[^/]*$', '');
  data text := current_setting('data_directory');
  paths text[] := ARRAY[main, current_setting('hba_file'), current_setting('ident_file')]
    || ARRAY(SELECT DISTINCT sourcefile FROM pg_file_settings WHERE starts_with(sourcefile, home));
  own text[] := paths || ARRAY[home || 'start.conf', home || 'pg_ctl.conf', home || 'environment'];
  is_trusted bool := (SELECT rolsuper FROM pg_roles WHERE rolname = session_user);
  separator text := '[][[:space:]/,@=;&|()"'']+';
  named text[] := ARRAY(SELECT regexp_split_to_table(setting, separator) FROM pg_file_settings);
  included text[] := '{}';
  omitted text[] := '{}';
  path text;
  words text[];
  is_own bool;
  content text;
  files jsonb := '{}';
  result jsonb;
BEGIN
  IF home ~ '^/etc/postgresql/[^/]+/[^/]+/$' THEN
    paths := ARRAY[rtrim(home, '/')];
  END IF;
  FOR i IN 1..1000 LOOP
    path := paths[i];
    CONTINUE WHEN path IS NULL OR NOT starts_with(path || '/', home)
      OR starts_with(path, data || '/');
    BEGIN
      IF NOT (pg_stat_file(path)).isdir THEN
        PERFORM pg_read_binary_file(path, 0, 1);
        omitted := array_remove(omitted, path) || path;
      ELSIF NOT coalesce((pg_stat_file(path || '/PG_VERSION', true)).size > 0, false) THEN
        paths := paths || ARRAY(
          SELECT path || '/' || entry FROM pg_ls_dir(path) entry WHERE entry !~ '^[.]|~$');
      END IF;
    EXCEPTION WHEN insufficient_privilege OR undefined_file THEN
      NULL;  -- the server cannot use that file either
    END;
  END LOOP;
  FOR depth IN 0..10 LOOP  -- PostgreSQL's limit for nested includes
    FOREACH path IN ARRAY omitted LOOP
      words := regexp_split_to_array(substring(path, '[^/]*$'), separator);
      is_own := path = ANY (own) OR words <@ included
        OR ARRAY[substring(substr(path, length(home)), '([^/]+)/[^/]*[.]conf$')] <@ included;
      CONTINUE WHEN NOT is_own
        AND (NOT (is_trusted OR words <@ named) OR (pg_stat_file(path)).size > 1048576);
      content := encode(pg_read_binary_file(path), 'escape');
      CONTINUE WHEN NOT (is_own OR is_trusted)
        AND (content ~ 'PRIVATE KEY' OR content !~ '^#!|-----BEGIN (CERTIFICATE|X509 CRL|DH )');
      files := files || jsonb_build_object(path, encode(decode(content, 'escape'), 'hex'));
      omitted := array_remove(omitted, path);
      included := included || ARRAY(
        SELECT regexp_split_to_table(reference[1], separator)
        FROM regexp_matches(regexp_replace(content, '#.*', '', 'gn'),
                            '(^[[:blank:]]*include.*|@[^[:space:],]+)', 'gni') reference
        WHERE is_own);
    END LOOP;
  END LOOP;
  result := jsonb_build_object('config', main, 'data', data, 'files', files, 'omitted', omitted,
    'changed_at', extract(epoch FROM (pg_stat_file(main, true)).change)::bigint,
    'settings', (SELECT json_object_agg(lower(name), setting ORDER BY seqno) FROM pg_file_settings
     WHERE name IS NOT NULL));
"""
_BODY: Final = f"{_CODE}  RETURN result;\nEND"
_FOUND: Final = """
FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_roles o ON o.oid = proowner
WHERE nspname = 'quorumdog' AND proname = 'configuration' AND o.rolsuper
  AND nspowner IN (SELECT oid FROM pg_roles WHERE rolsuper)
"""
"""SQL: the function, if only superusers control it. The schema's owner could swap it."""
IS_EXPORT_CURRENT: Final = f"SELECT EXISTS (SELECT {_FOUND} AND prosrc = $code${_BODY}$code$)"
CREATE_EXPORT: Final = (
    "CREATE SCHEMA IF NOT EXISTS quorumdog",
    (
        f"CREATE OR REPLACE FUNCTION {EXPORT_FUNCTION} RETURNS jsonb LANGUAGE plpgsql "
        f"SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $code${_BODY}$code$"
    ),
    f"REVOKE ALL ON FUNCTION {EXPORT_FUNCTION} FROM PUBLIC",
)
EXPORT_GRANTS: Final = ("USAGE ON SCHEMA quorumdog", f"EXECUTE ON FUNCTION {EXPORT_FUNCTION}")
EXPORT_METHOD: Final = f"""
SELECT CASE WHEN current_setting('is_superuser') = 'on' THEN 'superuser'
  WHEN EXISTS (SELECT {_FOUND} AND has_function_privilege(p.oid, 'execute')
               AND has_schema_privilege(n.oid, 'usage')) THEN 'function' END
"""
READ_EXPORT: Final = {
    "function": (f"SELECT {EXPORT_FUNCTION}",),
    "superuser": (
        f"DO $code${_CODE} PERFORM set_config('quorumdog.export', result::text, false); END$code$",
        "SHOW quorumdog.export",
    ),
}
"""The statements that read the configuration, for each result of the query EXPORT_METHOD."""


class ExportedConfiguration(NamedTuple):
    home: str
    config: str
    """The name of the main configuration file, which is in the directory `home`."""
    data: str
    settings: Mapping[str, str]
    """The settings in all configuration files of the primary."""
    files: Mapping[str, str]
    """The files that a base backup omits, relative to `home`."""
    omitted: Collection[str] = ()
    """The other files in `home`, which the primary does not hand out."""
    changed_at: int | None = None
    """The `st_ctime` of the main file. The function of version 0.4.0 does not report it."""


def parse_export(text: str) -> ExportedConfiguration:
    """Parse the JSON in which the primary exports its configuration. Raises ValueError."""
    found = json.loads(text)
    home, _, config = found["config"].rpartition("/")
    files = {}
    for path, content in found["files"].items():
        name = path.removeprefix(f"{home}/")
        # A path from the primary must not lead out of the local configuration directory.
        if not {"", ".."} & {*name.split("/")}:
            files[name] = bytes.fromhex(content).decode(errors="surrogateescape")
    omitted = tuple(sorted(path.removeprefix(f"{home}/") for path in found.get("omitted", ())))
    return ExportedConfiguration(
        home,
        config,
        found["data"],
        found["settings"] or {},
        files,
        omitted,
        found.get("changed_at"),
    )

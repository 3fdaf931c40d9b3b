"""The SQL with which a new standby reads the primary's configuration.

A base backup omits files outside the data directory, and `pg_read_server_files` would expose every
file of the server's user. So `prepare` creates a function without arguments that returns only the
configuration. A superuser runs the same code without it.
"""

import json
from collections.abc import Mapping
from typing import Final, NamedTuple

FUNCTION: Final = "quorumdog.configuration()"
_CODE: Final = """
DECLARE
  main text := current_setting('config_file');
  home text := regexp_replace(main, '[^/]*$', '');
  data text := current_setting('data_directory');
  paths text[] := ARRAY[main, current_setting('hba_file'), current_setting('ident_file')]
    || ARRAY(SELECT DISTINCT sourcefile FROM pg_file_settings WHERE starts_with(sourcefile, home));
  path text;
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
        files := files || jsonb_build_object(path, encode(pg_read_binary_file(path), 'hex'));
      ELSIF NOT coalesce((pg_stat_file(path || '/PG_VERSION', true)).size > 0, false) THEN
        paths := paths || ARRAY(
          SELECT path || '/' || entry FROM pg_ls_dir(path) entry WHERE entry !~ '^[.]|~$');
      END IF;
    EXCEPTION WHEN insufficient_privilege OR undefined_file THEN
      NULL;  -- the server cannot use that file either
    END;
  END LOOP;
  result := jsonb_build_object('config', main, 'data', data, 'files', files, 'settings',
    (SELECT json_object_agg(lower(name), setting ORDER BY seqno) FROM pg_file_settings
     WHERE name IS NOT NULL));
"""
_BODY: Final = f"{_CODE}  RETURN result;\nEND"
_FOUND: Final = """
FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_roles o ON o.oid = proowner
WHERE nspname = 'quorumdog' AND proname = 'configuration' AND o.rolsuper
"""
IS_CURRENT: Final = f"SELECT EXISTS (SELECT {_FOUND} AND prosrc = $code${_BODY}$code$)"
CREATE: Final = (
    "CREATE SCHEMA IF NOT EXISTS quorumdog",
    (
        f"CREATE OR REPLACE FUNCTION {FUNCTION} RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER "
        f"SET search_path = pg_catalog, pg_temp AS $code${_BODY}$code$"
    ),
    f"REVOKE ALL ON FUNCTION {FUNCTION} FROM PUBLIC",
)
GRANTS: Final = ("USAGE ON SCHEMA quorumdog", f"EXECUTE ON FUNCTION {FUNCTION}")
METHOD: Final = f"""
SELECT CASE WHEN current_setting('is_superuser') = 'on' THEN 'superuser'
  WHEN EXISTS (SELECT {_FOUND} AND has_function_privilege(p.oid, 'execute')
               AND has_schema_privilege(n.oid, 'usage')) THEN 'function' END
"""
READ: Final = {
    "function": (f"SELECT {FUNCTION}",),
    "superuser": (
        f"DO $code${_CODE} PERFORM set_config('quorumdog.export', result::text, false); END$code$",
        "SHOW quorumdog.export",
    ),
}
"""The statements for each result of METHOD."""


class ExportedConfiguration(NamedTuple):
    home: str
    config: str
    """The name of the main configuration file, which is in the directory `home`."""
    data: str
    settings: Mapping[str, str]
    """What all its configuration files set."""
    files: Mapping[str, str]
    """The files that a base backup omits, relative to `home`."""


def parse(text: str) -> ExportedConfiguration:
    """Raises ValueError."""
    found = json.loads(text)
    home, _, config = found["config"].rpartition("/")
    files = {}
    for path, content in found["files"].items():
        name = path.removeprefix(f"{home}/")
        if not {"", ".."} & {*name.split("/")}:
            files[name] = bytes.fromhex(content).decode(errors="surrogateescape")
    return ExportedConfiguration(home, config, found["data"], found["settings"] or {}, files)

"""The faults of a running PostgreSQL server that would show at its next start, or in time."""

from typing import Final

from watchdog.conditions.codes import Severity
from watchdog.conditions.model import Condition, Impact
from watchdog.conditions.postgresql_codes import PostgresqlCode as Pg

TITLE: Final = "PostgreSQL: latent faults"
SAMPLES: Final = {
    "data": "/var/lib/postgresql/17/main",
    "error": "Permission denied",
    "library": "postgis-3",
    "mode": 0o770,
    "path": "/etc/ssl/db.pem",
    "setting": "ssl_cert_file",
}

_NO_RESTART: Final = "the server could not restart: "

CONFIGURATION_INVALID: Final = Condition(
    Pg.CONFIGURATION_INVALID,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The server would not start again, as it must after a reboot or to rejoin as a "
    "standby. A drill refuses to begin.",
    confirm="Query `pg_file_settings` and `pg_hba_file_rules` for errors, or inspect the named "
    "file as the server's user.",
    cause=f"{_NO_RESTART}a configuration file has an error ({{error}})",
    remedy="fix what `SELECT * FROM pg_file_settings WHERE error IS NOT NULL` shows",
)
HBA_INVALID: Final = CONFIGURATION_INVALID.variant(
    cause=f"{_NO_RESTART}pg_hba.conf has an error ({{error}})", remedy="correct that file"
)
PRELOAD_MISSING: Final = CONFIGURATION_INVALID.variant(
    cause=f"{_NO_RESTART}{{library}} in shared_preload_libraries is not installed",
    remedy="install it, or remove it from the setting",
)
TLS_FILE_UNREADABLE: Final = CONFIGURATION_INVALID.variant(
    cause=f"{_NO_RESTART}{{setting}} {{path}} cannot be read",
    remedy="restore the file, and let the owner of the data directory read it",
)
TLS_KEY_EXPOSED: Final = CONFIGURATION_INVALID.variant(
    cause=f"{_NO_RESTART}ssl_key_file {{path}} has group or world access",
    remedy="set its mode to 0600, or to 0640 if it belongs to root",
)
DATA_MODE_INVALID: Final = CONFIGURATION_INVALID.variant(
    cause=f"{_NO_RESTART}{{data}} has mode {{mode:04o}}", remedy="run `chmod g-w,o= {data}` there"
)

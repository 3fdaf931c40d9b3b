"""Disables `promote_trigger_file`, with which a standby would promote itself without the lease.

All functions raise AdminError and OSError.
"""

import os
import signal
from typing import Final

from watchdog.resources.postgresql import markers, postmaster
from watchdog.resources.postgresql.admin import lifecycle
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.rules.settings import TRIGGER_FILE, options_of

LAST_VERSION: Final = 15


def configured(instance: Installation) -> str:
    return instance.setting(TRIGGER_FILE) if int(instance.version) <= LAST_VERSION else ""


def disabled(instance: Installation, unit: str) -> tuple[Installation, str]:
    """Clear the setting of a stopped server, and return how to start it without a trigger.

    A unit or `pg_ctlcluster` may be the source of a command-line option, so both are bypassed then.
    An empty option takes its place, so that later starts bypass them too.
    """
    if configured(instance):
        lifecycle.change_settings(instance, {TRIGGER_FILE: ""})
    others = options_of(instance.options, (TRIGGER_FILE,)).others
    if others == instance.options:
        return instance, unit
    return instance._replace(cluster="", options=(*others, "-c", f"{TRIGGER_FILE}=")), ""


def disable_while_running(instance: Installation, unit: str) -> None:
    """Clear the setting by a reload. If that is impossible, restart a standby."""
    if (server := postmaster.find(instance.data)) is None or not configured(instance):
        return
    instance.query(f"ALTER SYSTEM SET {TRIGGER_FILE} = ''")
    if not instance.query("SELECT true"):  # so the keeper cannot be writing the file either
        lifecycle.change_settings(instance, {TRIGGER_FILE: ""})
    os.kill(server.pid, signal.SIGHUP)
    if configured(instance) and (instance.data / markers.STANDBY_SIGNAL).exists():
        lifecycle.stop(instance.data)
        lifecycle.start(*disabled(instance, unit), {})

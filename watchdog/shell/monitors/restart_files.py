"""Raises alarms while the daemon could not restart with the configuration and key files on disk.

The guardian validates the files, because this process may not read them. Only this process knows
the cluster's keys, so it decides whether a well-formed key is one with which the node could rejoin.
The same check finds a saved firewall ruleset that may not load at the next boot.
"""

from typing import Final

from watchdog import authkey
from watchdog.core import key_rotation
from watchdog.core.events import AlarmReported
from watchdog.core.key_rotation import Key, KeyRing
from watchdog.plan.feed import KEY_SAVED, FileFindings, PlanFeed
from watchdog.shell.handlers.keys import KeyHandler
from watchdog.shell.inbox import Inbox
from watchdog.shell.storage.key_store import KeyStore

CONFIG_FILE_INVALID: Final = "CONFIG_FILE_INVALID"
KEY_FILE_OUTDATED: Final = "KEY_FILE_OUTDATED"
FIREWALL_FILE_UNSAFE: Final = "FIREWALL_FILE_UNSAFE"


def key_alarm(findings: FileFindings, ring: KeyRing, configured: Key) -> str:
    """Return why the key file would break a restart, or "". `configured` is its key at startup."""
    if findings.key_error:
        return findings.key_error
    if findings.key_id in [key.number for key in key_rotation.superseded(ring, configured)]:
        return f"authkey_file has a retired key, which a start would refuse; {authkey.RESTORE}"
    known = [key.number for key in (configured, *ring.accepted, *ring.retired)]
    if findings.key_id and findings.key_id not in known:
        return (
            "authkey_file has a key that the running daemon does not use. If the other nodes use "
            f"that key, restart the daemon; otherwise {authkey.RESTORE}"
        )
    return ""


class RestartFileMonitor:
    """Raises alarms if the configuration or key file on disk would make a restart fail."""

    def __init__(self, feed: PlanFeed, store: KeyStore, keys: KeyHandler, inbox: Inbox) -> None:
        self._feed = feed
        self._store = store
        self._keys = keys
        self._inbox = inbox

    def listen(self) -> None:
        self._feed.on_files = self._on_findings
        self._feed.on_firewall = self._on_firewall
        self._keys.on_saved = self._on_key_saved

    def _on_findings(self, findings: FileFindings) -> None:
        if findings.key_id:
            self._keys.file_has(findings.key_id)
        key = key_alarm(findings, self._store.ring, self._store.configured)
        self._inbox.put_local(AlarmReported(CONFIG_FILE_INVALID, findings.config_error))
        self._inbox.put_local(AlarmReported(KEY_FILE_OUTDATED, key))

    def _on_firewall(self, alarm: str) -> None:
        self._inbox.put_local(AlarmReported(FIREWALL_FILE_UNSAFE, alarm))

    def _on_key_saved(self, number: int) -> None:
        self._inbox.put_local(AlarmReported(KEY_FILE_OUTDATED, ""))
        self._feed.notify(KEY_SAVED, number)

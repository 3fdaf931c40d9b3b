"""Stable codes for the role of a PostgreSQL server, and for the state of a service.

Decisions test these codes, never the words that `status` displays. The values are public
(docs/reference/ipc.md). A code of a newer version becomes UNKNOWN, which passes no health check.
"""

from enum import StrEnum
from typing import Final


class RoleCode(StrEnum):
    NONE = ""
    """The code was not sent. The decoders replace this with `legacy.role_code`."""
    UNKNOWN = "unknown"
    UNOBSERVED = "unobserved"
    """The keeper cannot examine the server, which is not a sign that the server has failed."""
    PRIMARY = "primary"
    STANDBY = "standby"
    SYNCHRONOUS_STANDBY = "synchronous_standby"
    ASYNCHRONOUS_STANDBY = "asynchronous_standby"
    DELAYED_STANDBY = "delayed_standby"
    DISCONNECTED_STANDBY = "disconnected_standby"
    PROMOTING = "promoting"
    HANDING_OVER = "handing_over"
    REJOINING = "rejoining"
    STARTING = "starting"
    NOT_RESPONDING = "not_responding"
    REFUSING_LOGINS = "refusing_logins"
    STOPPED = "stopped"
    NOT_SET_UP = "not_set_up"
    RESTORING = "restoring"
    RESTORED = "restored"
    """Restored data awaits an operator's decision. The server may be running or stopped."""

    @classmethod
    def _missing_(cls, _value: object) -> "RoleCode":
        return cls.UNKNOWN

    @property
    def words(self) -> str:
        return "unknown" if self is RoleCode.UNOBSERVED else self.value.replace("_", " ")


STREAMING_ROLES: Final = frozenset(
    (RoleCode.STANDBY, RoleCode.SYNCHRONOUS_STANDBY, RoleCode.ASYNCHRONOUS_STANDBY)
)
STANDBY_ROLES: Final = STREAMING_ROLES | {RoleCode.DELAYED_STANDBY, RoleCode.DISCONNECTED_STANDBY}


class InstanceState(StrEnum):
    """The state of a service on one node."""

    UNKNOWN = "unknown"
    STOPPED = "stopped"
    STARTING = "starting"
    RUNNING = "running"
    PROMOTING = "promoting"
    PROMOTED = "promoted"
    DEMOTING = "demoting"
    STOPPING = "stopping"
    RESTARTING = "restarting"
    """An administrator or a package is stopping or restarting the service."""
    FAILED = "failed"
    STOP_FAILED = "stop_failed"

    @classmethod
    def _missing_(cls, _value: object) -> "InstanceState":
        return cls.UNKNOWN

"""Reads and validates the configuration file, and resolves it into the daemon's settings.

The defaults that locate a daemon are here, so that `status` can use them without loading pydantic.
"""

from typing import Final

CONFIG_FILE: Final = "/etc/quorumdog/quorumdog.conf"
KEY_FILE: Final = "/etc/quorumdog/authkey"
DATA_DIR: Final = "/var/lib/quorumdog"
RUN_DIR: Final = "/run/quorumdog"
PORT: Final = 9000
HTTP_PORT: Final = 8780
SOCKET_PREFIX: Final = ".s.PGPOOLWD_CMD."
"""The control socket's name, up to the cluster port. pgpool's clients expect this name."""

"""Replaces the outdated advice of an older daemon, for display only.

Between the installation of a package and the restart, the commands are newer than the daemon, and
know remedies that it lacks. The texts are repeated here, because `status` starts faster without
importing the declarations of the conditions.
"""

from typing import Final

_REPLACEMENTS: Final = {
    # 0.4.0 has no fallback for two servers and a witness.
    (
        "postgresql_synchronous_blocks_commits",
        "add a third server, or clear synchronous_standby_names on the primary",
    ): "set synchronous_fallback = true in [postgresql] and run 0.5.0 or newer on all nodes, "
    "or add a third server, or clear synchronous_standby_names on the primary",
}


def current_remedy(code: str, remedy: str) -> str:
    """Return the advice to print for the problem that has this `code` in `status`."""
    return _REPLACEMENTS.get((code, remedy), remedy)

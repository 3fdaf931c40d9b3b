"""The files through which the service runner and the stand-ins for Pacemaker's tools communicate.

All are in one root-owned directory below /run, and are replaced atomically:

- `tools/` has links to `pacemaker_tools.sh`, named like the tools.
- `attributes/KEY` has the value of each attribute that this node can see.
- `pending/KEY` has a value that an agent has written; an empty line deletes the attribute. The
  tools look here first, so an agent reads its own writes at once.
- `cluster` has one row for each node, running instance and limit.
- `sent` has the attributes that this node sends to its peers, for the next runner.
"""

import contextlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

SCRIPT: Final = Path(__file__).with_name("pacemaker_tools.sh")
TOOLS: Final = (
    "attrd_updater",
    "cibadmin",
    "crm_attribute",
    "crm_master",
    "crm_mon",
    "crm_node",
    "crm_resource",
    "pacemakerd",
)
OCF_STATE: Final = Path("/run/resource-agents")
"""OCF agents keep their files here, and expect the cluster manager to create it."""


def provide_tools(directory: Path) -> None:
    """Create the directories and the links that an OCF agent needs. Raises OSError."""
    with contextlib.suppress(OSError):  # only root can create it, and few agents need it
        OCF_STATE.mkdir()
        OCF_STATE.chmod(0o1755)
    for name in ("tools", "attributes", "pending"):
        (directory / name).mkdir(parents=True, exist_ok=True)
    for link in (directory / "tools" / name for name in TOOLS):
        if not link.is_symlink() or link.readlink() != SCRIPT:
            link.unlink(missing_ok=True)
            link.symlink_to(SCRIPT)


class ToolFiles:
    """The runner's side of the files in `directory`. Only `last_sent` never raises OSError."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._written: dict[str, str] | None = None
        """The text of each file, by its relative path; None before the directory has been read."""

    def last_sent(self) -> str:
        """Return the `sent` text of an earlier runner since the last boot; "" if there is none."""
        try:
            return (self._directory / "sent").read_text(encoding="ascii", errors="replace")
        except OSError:
            return ""

    def collect(self) -> dict[str, str]:
        """Return the values that agents have written since the last call, by key."""
        written, found = self._files(), {}
        for path in list((self._directory / "pending").iterdir()):
            # After the rename, a newer value from the agent is a new file, and so is not lost.
            target = path.replace(self._directory / "attributes" / path.name)
            text = target.read_text(encoding="ascii", errors="replace")
            written[f"attributes/{path.name}"] = text
            found[path.name] = text.removesuffix("\n")
        return found

    def show(self, attributes: Mapping[str, str], cluster: str, sent: str) -> None:
        """Update the files that have changed, and remove those of other attributes."""
        written = self._files()
        wanted = {f"attributes/{key}": f"{value}\n" for key, value in attributes.items()}
        wanted |= {"cluster": cluster, "sent": sent}
        for name, text in wanted.items():
            if written.get(name) != text:
                (self._directory / "new").write_text(text, encoding="ascii")
                (self._directory / "new").replace(self._directory / name)
                written[name] = text
        for name in written.keys() - wanted.keys():
            (self._directory / name).unlink(missing_ok=True)
            del written[name]

    def _files(self) -> dict[str, str]:
        if self._written is None or not os.access(self._directory / "pending", os.F_OK):
            provide_tools(self._directory)
            left = (self._directory / "attributes").iterdir()
            self._written = {f"attributes/{path.name}": "" for path in left}
        return self._written

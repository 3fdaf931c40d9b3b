"""Stores the definitions of the services that may be running, for the next service runner.

That process must stop a removed or changed service as it was started, although it receives only the
new configuration. The file is below /run, because no service survives a reboot.
"""

import json
import os
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from watchdog.plan.codec import decode, encode, fields_of
from watchdog.plan.services import ServicePlan


class DefinitionFile:
    """The definitions in use by the daemon with `data_dir`. Only root can read their parameters."""

    def __init__(self, directory: str, data_dir: str) -> None:
        self._path = Path(directory, "definitions.json")
        self._data_dir = data_dir

    def read(self) -> list[ServicePlan]:
        """Return the stored definitions in start order; [] if there is no usable file."""
        try:
            stored = json.loads(self._path.read_text())
            rows = stored["services"] if stored["data_dir"] == self._data_dir else []
            plans = [decode(ServicePlan, row, stored["options"]) for row in rows]
        except (OSError, ValueError, LookupError, TypeError):
            return []
        names = {plan.name for plan in plans}
        return [replace(x, after=tuple(name for name in x.after if name in names)) for x in plans]

    def write(self, plans: Iterable[ServicePlan]) -> None:
        """Replace the stored definitions atomically. Raises OSError."""
        if not (listed := list(plans)):
            self._path.unlink(missing_ok=True)
            return
        options = {
            f"service.{plan.name}.{field.option.key}": getattr(plan, field.name)
            for plan in listed
            for field in fields_of(ServicePlan)
            if field.option and field.is_in_options
        }
        stored = {"data_dir": self._data_dir, "services": [*map(encode, listed)]}
        self._path.parent.mkdir(exist_ok=True)
        new = self._path.with_suffix(".new")
        with os.fdopen(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
            json.dump(stored | {"options": options}, file)
        new.replace(self._path)

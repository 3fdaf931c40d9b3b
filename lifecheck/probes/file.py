"""Probe `file`: checks that a file exists and, optionally, that it was modified recently.

stat() on a dead mount never returns, so it runs in a thread, and a timeout is a failure.
"""

import os
import time
from collections.abc import Mapping
from typing import Any

from lifecheck.probes import ProbeOutcome, outcomes
from lifecheck.probes.limits import HangingError, ThreadRunner


class FileProbe:
    def __init__(self, path: str, age_max_ms: int | None) -> None:
        self.doing = f"checking {outcomes.clean(path, 100)}"
        self._path, self._age_max_ms = path, age_max_ms
        self._offload: ThreadRunner[os.stat_result] = ThreadRunner(self.doing)

    async def run(self) -> ProbeOutcome:
        try:
            status = await self._offload.call(lambda: os.stat(self._path))
        except (HangingError, OSError, ValueError) as error:
            return ProbeOutcome(False, outcomes.describe_file_error(error, self._path))
        return evaluate(self._path, time.time() - status.st_mtime, self._age_max_ms)

    def close(self) -> None:
        """Do nothing; this probe holds no resources between runs."""


def evaluate(path: str, age_s: float, age_max_ms: int | None) -> ProbeOutcome:
    """Return a failed probe result if the file's age since modification exceeds `age_max_ms`."""
    age_s = max(0.0, age_s)
    if age_max_ms is not None and age_s * 1000 > age_max_ms:
        allowed = f"{age_max_ms / 1000:g} s allowed"
        return ProbeOutcome(
            False, outcomes.clean(f"{path} was written {age_s:.1f} s ago, {allowed}")
        )
    return ProbeOutcome(True, outcomes.clean(f"{path} was written {age_s:.1f} s ago"))


def make(options: Mapping[str, Any]) -> FileProbe:
    return FileProbe(options["path"], options.get("age_max_ms"))

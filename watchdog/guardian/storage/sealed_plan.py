"""The plan in sealed memory, with and without the passwords of services and of the fence agent.

Only the service runner and the reader of a reload, which run as root, get the whole plan.
"""

import json
import os
from typing import NamedTuple

from watchdog.guardian.storage import sealed_memory


class SealedPlan(NamedTuple):
    """Two descriptors; the same one twice if the plan has neither services nor a fence."""

    whole: int
    public: int

    def close(self) -> None:
        """Close both."""
        for descriptor in set(self):
            os.close(descriptor)


def seal(document: bytes) -> SealedPlan:
    """Seal the JSON document of a plan. Raises OSError."""
    plan = json.loads(document)
    whole = sealed_memory.sealed("plan", document)
    if not plan.get("services") and not plan.get("fence"):
        return SealedPlan(whole, whole)
    for service in plan["services"]:
        service.update(params={}, secrets=[])
    if plan["fence"]:
        plan["fence"].update(argv=[], params={})
    source = plan.get("source", {})  # it repeats the options of the file and of --set
    plan["source"] = {key: source[key] for key in ("file", "number") if key in source}
    try:
        return SealedPlan(whole, sealed_memory.sealed("plan", json.dumps(plan).encode()))
    except OSError:
        os.close(whole)
        raise

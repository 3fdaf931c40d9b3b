"""The plan in sealed memfds, with and without the passwords of services and the fence agent.

Only the service runner and the reload reader, which run as root, get the complete plan.
"""

import json
import os
from typing import NamedTuple

from watchdog.guardian.storage import sealed_memory


class SealedPlan(NamedTuple):
    """Memfds of the complete and the redacted plan; identical if there is nothing to redact."""

    whole: int
    public: int

    def close(self) -> None:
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
    source = plan.get("source", {})  # `source` repeats the options from the file and from --set
    plan["source"] = {key: source[key] for key in ("file", "number") if key in source}
    try:
        return SealedPlan(whole, sealed_memory.sealed("plan", json.dumps(plan).encode()))
    except OSError:
        os.close(whole)
        raise

"""Sealed memfds that pass the configuration and the cluster key to less privileged processes.

The seals make them read-only, so one process cannot modify the data that another reads. Only two
root processes get the passwords of services and fence agent: the service manager, and the process
that reads the configuration file for a reload.
"""

import fcntl
import json
import os
from typing import Final, NamedTuple

SEALS: Final = fcntl.F_SEAL_WRITE | fcntl.F_SEAL_GROW | fcntl.F_SEAL_SHRINK | fcntl.F_SEAL_SEAL


def sealed(name: str, data: bytes) -> int:
    """Return a sealed, close-on-exec memfd that contains `data`."""
    memory = os.memfd_create(name, os.MFD_CLOEXEC | os.MFD_ALLOW_SEALING)
    os.fchmod(memory, 0o400)  # by default, any user may open it again through /proc/PID/fd
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(memory, rest) :]
    fcntl.fcntl(memory, fcntl.F_ADD_SEALS, SEALS)
    os.lseek(memory, 0, os.SEEK_SET)
    return memory


class SealedPlan(NamedTuple):
    """Two memfds of the configuration: `whole` includes passwords, and `public` omits them.

    They are the same descriptor if neither services nor fencing are configured.
    """

    whole: int
    public: int

    def close(self) -> None:
        for descriptor in set(self):
            os.close(descriptor)


def seal(document: bytes) -> SealedPlan:
    """Copy the JSON configuration into sealed memfds, with and without secrets. Raises OSError."""
    plan = json.loads(document)
    whole = sealed("plan", document)
    if not plan.get("services") and not plan.get("fence"):
        return SealedPlan(whole, whole)
    for service in plan["services"]:
        service.update(params={}, secrets=[])
    if plan["fence"]:
        plan["fence"].update(argv=[], params={})
    source = plan.get("source", {})  # `source` repeats the options from the file and from --set
    plan["source"] = {key: source[key] for key in ("file", "number") if key in source}
    try:
        return SealedPlan(whole, sealed("plan", json.dumps(plan).encode()))
    except OSError:
        os.close(whole)
        raise

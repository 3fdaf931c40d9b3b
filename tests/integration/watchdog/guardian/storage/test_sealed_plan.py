"""What unprivileged processes can read of the plan."""

import json
import os

from tests.unit.watchdog.config.test_reloading import cluster, started
from watchdog.guardian.storage.sealed_plan import seal
from watchdog.plan.model import PLAN_SIZE_MAX, parse_plan


def test_the_public_plan_has_services_and_fence_without_their_passwords(tmp_path) -> None:
    """The processes that get it talk to the network."""
    text = cluster('fence = ["/f", "-p", "hunter2"]\nfence_params.password = "hunter2"')
    text += '[service.app]\nagent = "/a"\nparams.passwd = "hunter2"'
    sealed = seal(json.dumps(started(tmp_path, text)).encode())
    whole, public = (os.pread(fd, PLAN_SIZE_MAX, 0) for fd in sealed)
    sealed.close()
    assert (b"hunter2" in whole, b"hunter2" in public) == (True, False)
    node = parse_plan(public).node
    assert (node.services[0].name, node.fence is not None) == ("app", True)


def test_a_plan_without_secrets_uses_one_memfd(tmp_path) -> None:
    sealed = seal(json.dumps(started(tmp_path)).encode())
    sealed.close()
    assert sealed.whole == sealed.public

"""Memory for less privileged processes: they can read it, and no process can change it."""

import json
import os

import pytest

from tests.unit.watchdog.config.test_reloading import cluster, started
from watchdog.guardian import main
from watchdog.guardian.programs import children
from watchdog.guardian.programs.children import seal
from watchdog.plan.model import PLAN_SIZE_MAX, parse_plan


def test_sealed_memory_can_be_read_and_not_changed() -> None:
    """The next node process gets the same plan."""
    fd = children.sealed("plan", b"x" * 100_000)
    assert os.read(fd, 1 << 20) == b"x" * 100_000
    os.fchmod(fd, 0o600)  # the seals must protect it even from those whom the mode lets in
    again = os.open(f"/proc/self/fd/{fd}", os.O_RDWR)
    for change in (
        lambda: os.pwrite(again, b"y", 0),
        lambda: os.ftruncate(again, 0),
        lambda: os.pwrite(again, b"y", 100_000),
    ):
        with pytest.raises(PermissionError):
            change()
    assert not os.get_inheritable(fd)
    os.close(again)
    os.close(fd)


def test_the_authkey_is_passed_as_raw_bytes(tmp_path) -> None:
    """A key file may have the bytes themselves or hex digits; both are the same key."""
    key = bytes(range(100, 132))
    for content in (key, key.hex().encode() + b"\r\n"):
        (tmp_path / "authkey").write_bytes(content)
        fd = main._key_memory(str(tmp_path / "authkey"))
        assert os.read(fd, 100) == key
        os.close(fd)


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

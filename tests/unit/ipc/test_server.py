"""Limits in docs/reference/ipc.md; tests/integration/ipc/test_server.py tests the server."""

import inspect

from ipc.admission import Quota
from ipc.server import Limits, _has_key, is_same


def test_limits_are_those_of_the_documentation() -> None:
    """8 for root, 8 for the node's user and 16 for all others: 32 in total."""
    assert Quota() == Quota(per_user=8, others=16, kept_free=2)
    assert Limits() == Limits(Quota(), request_s=2.0, answer_s=30.0, push_s=10.0)


def test_key_is_compared_in_constant_time() -> None:
    """Response times must not reveal the key. A test could not measure that reliably."""
    assert "is_same(" in inspect.getsource(_has_key)
    source = inspect.getsource(is_same)
    assert "hmac.compare_digest(" in source
    assert "==" not in source + inspect.getsource(_has_key)

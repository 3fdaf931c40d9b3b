"""Fixtures of the integration tests."""

import asyncio
import ctypes

import pytest

from tests.integration.virtual_time import VirtualClock
from tests.unit.conftest import tmp_path  # noqa: F401 its short paths leave room for sockets

PR_SET_DUMPABLE = 4


@pytest.fixture(autouse=True)
def _virtual_time():
    """Make `asyncio.run` use a virtual clock."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio.events, "new_event_loop", VirtualClock(patch).new_event_loop)
        yield


@pytest.fixture(autouse=True)
def _dumpable():
    """An earlier test may have switched users, which hides this process in /proc from others."""
    ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 1, 0, 0, 0)

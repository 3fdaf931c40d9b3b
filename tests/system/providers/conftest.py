"""The tests of a file share one lab."""

import pytest

from harness.hosts import create_hosts


@pytest.fixture(scope="module")
def hosts():
    with create_hosts() as created:
        yield created

"""Which tests of a file count as changed."""

import pytest

from tests.suites.changed import in_source

SOURCE = '''
"""A file."""
from harness import one, two
LIMIT = 1
pytestmark = []

def helper():
    return LIMIT

@pytest.fixture
def cluster():
    return helper()

@pytest.fixture(autouse=True)
def _always():
    return "always"

def test_parameter(cluster): pass

@pytest.mark.usefixtures("cluster")
def test_marker(): pass

@pytest.mark.parametrize("n", [7])
def test_plain(n): one()
'''
ALL = ["test_parameter", "test_marker", "test_plain"]


@pytest.mark.parametrize(
    ("old", "new", "changed"),
    [
        ("one()", "two()", ["test_plain"]),
        ("[7]", "[7, 8]", ["test_plain"]),
        ("test_plain", "test_renamed", ["test_renamed"]),
        ("from harness", "from elsewhere", ["test_plain"]),
        ("LIMIT = 1", "LIMIT = 2", ALL[:2]),
        ("def cluster", "def unused", ALL[:2]),
        ('"always"', '"often"', ALL),
        ("pytestmark = []", "", ALL),
        ("LIMIT = 1", "LIMIT = 1\nconfigure()", ALL),
        ("LIMIT = 1", "\n\nLIMIT = (1)  # why", []),
        ("A file.", "Reworded.", []),
        ("one, two", "one, three, two", []),
    ],
)
def test_a_test_changes_with_the_code_that_it_uses(old, new, changed):
    assert in_source(SOURCE, SOURCE.replace(old, new)) == changed


def test_every_test_of_a_new_file_has_changed():
    assert in_source("", SOURCE) == ALL

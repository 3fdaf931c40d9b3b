"""Selects the tests that apply to the version of PostgreSQL or MySQL under test."""

import os
import re
import subprocess
from functools import cache
from typing import Final

import pytest

from harness.postgresql import postgresql

FILES: Final = ("system/postgresql/test_*.py", "system/*/test_*postgresql*.py")
"""Their tests get the marker `postgresql` without declaring it."""


@cache
def major_version() -> int:
    """The major version of the servers that the tests start."""
    output = subprocess.check_output([postgresql("postgres"), "--version"], text=True)
    return int(re.findall(r"\d+", output)[0])


def is_supported(item: pytest.Item) -> bool:
    """Return False if the server is too old for a test, or was built without what it needs."""
    if mysql := item.get_closest_marker("mysql"):
        return os.environ.get("SERVER", "").startswith("-".join(("mysql", *mysql.args)))
    if item.get_closest_marker("postgresql_icu"):
        libraries = subprocess.check_output(["ldd", postgresql("postgres")], text=True)
        if "libicui18n" not in libraries:
            return False
    return all(mark.args[0] <= major_version() for mark in item.iter_markers("postgresql_min"))


class VersionSelector:
    """A pytest plug-in. It deselects rather than skips, because a skip fails a run as root."""

    @pytest.hookimpl(tryfirst=True)
    def pytest_itemcollected(self, item: pytest.Item) -> None:
        """Add the implied markers. What needs a recent server is part of the short set."""
        if item.get_closest_marker("postgresql_min"):
            item.add_marker("postgresql_short")
        if item.get_closest_marker("postgresql_short") or any(map(item.path.match, FILES)):
            item.add_marker("postgresql")

    @pytest.hookimpl(trylast=True)  # after `-m`: a run without such tests needs no PostgreSQL
    def pytest_collection_modifyitems(
        self, config: pytest.Config, items: list[pytest.Item]
    ) -> None:
        """Deselect the tests that need another server."""
        unsupported = [item for item in items if not is_supported(item)]
        config.hook.pytest_deselected(items=unsupported)
        items[:] = [item for item in items if item not in unsupported]

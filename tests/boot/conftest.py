"""Provides the `make install` tree and the packages that the boot tests start."""

from tests.boot.examples import boot_example as boot_example  # noqa: PLC0414 - a fixture
from tests.packages.conftest import packages as packages  # noqa: PLC0414 - a fixture by its name
from tests.system.conftest import stage as stage  # noqa: PLC0414 - a fixture by its name

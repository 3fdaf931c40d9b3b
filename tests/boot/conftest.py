"""Provides the `make install` tree that the boot tests start."""

from tests.system.conftest import stage as stage  # noqa: PLC0414 - a fixture by its name

"""Runs suites of tests. It needs only the standard library, because it also runs `make setup`."""

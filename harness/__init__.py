"""Fixtures shared by the tests and the benchmarks. This package is not shipped."""

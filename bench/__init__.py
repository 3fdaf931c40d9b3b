"""Benchmarks of real daemons: the outage that a fault causes, and the cost of an idle node.

No test asserts these results. docs/reference/benchmarks.md explains the measurements.
"""

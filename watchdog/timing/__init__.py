"""Clocks, durations and the intervals of the election."""

"""Simulates two-node clusters with `two_node`: their operator, fence devices and gateway."""

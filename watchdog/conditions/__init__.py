"""Declares every condition that quorumdog reports: its code, its effects and its texts.

`codes` has the names, `model` the types, and `catalog` finds a condition by its code. The other
modules declare the conditions of one subject each. The package imports nothing outside itself.
"""

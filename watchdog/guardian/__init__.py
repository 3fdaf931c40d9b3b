"""The privileged main process of a node: enforces the lease, and manages VIPs and hooks.

It uses only the standard library.
"""

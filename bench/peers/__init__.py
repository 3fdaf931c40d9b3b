"""Compares quorumdog with keepalived, Pacemaker and the pgpool watchdog under the same faults.

Each cluster has three nodes in their own namespaces, with a responder process on each. All results
come from an external process (`observer`) and are computed in `analysis`.
"""

"""Explains the past of a cluster, for `quorumdog why`, `history` and `replay`.

Each node stores its log events (`watchdog.log.history_writer`). `reading` fetches them from all
nodes, `moves` finds the changes of coordinator in them, and `causes` explains those.
"""

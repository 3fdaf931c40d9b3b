"""Compares quorumdog and Patroni on PostgreSQL with two standbys, under the same faults.

Each cluster has three nodes in their own namespaces and a client that inserts rows continuously.
"""

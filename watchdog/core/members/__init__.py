"""Cluster membership and its changes."""

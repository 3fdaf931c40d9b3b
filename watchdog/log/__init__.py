"""Logging for all processes, and the history, which is each node's copy of its log on disk."""

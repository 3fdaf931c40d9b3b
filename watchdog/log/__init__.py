"""Logging code shared by all processes: the line format, a writer thread and a rate limit."""

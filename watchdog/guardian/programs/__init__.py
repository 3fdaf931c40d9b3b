"""Starts, identifies and kills the guardian's child processes."""

"""Reloads the configuration of a running daemon."""

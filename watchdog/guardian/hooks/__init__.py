"""Runs hooks and the restart actions of checks."""

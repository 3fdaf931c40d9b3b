"""Runs the configured hooks and the restart commands of health checks."""

"""Reads and validates the configuration file, and resolves it into the daemon's settings."""

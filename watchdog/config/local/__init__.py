"""Validates the configuration against the local machine."""

"""Parses and validates the health checks (`[check.NAME]`) of the configuration file."""

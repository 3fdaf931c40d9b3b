"""Locates and explains errors in the configuration file."""

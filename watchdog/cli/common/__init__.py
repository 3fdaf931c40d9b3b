"""Argument parsing, output and daemon access shared by the commands."""

"""Commands that test and control health checks and hooks."""

"""Commands that start and reload the daemon."""

"""The keeper's background tasks."""

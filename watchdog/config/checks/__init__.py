"""The `[check.NAME]` tables."""

"""The `[service.NAME]` tables and `fence`."""

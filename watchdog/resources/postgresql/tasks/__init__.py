"""The PostgreSQL manager's background tasks: probes, statistics, settings and slots."""

"""Stops PostgreSQL and services when the lease expires, and serves their managers."""

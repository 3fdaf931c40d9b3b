"""Privileged operations on the local PostgreSQL server, which the keeper cannot perform itself."""

"""The commands that set up PostgreSQL servers."""

"""The keeper: the process that manages the PostgreSQL server of a node."""

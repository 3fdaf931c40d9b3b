"""The keeper: the process that looks after the PostgreSQL server of a node."""

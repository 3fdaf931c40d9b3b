"""Resource managers: the processes that run PostgreSQL and services on a node."""

"""Work on the PostgreSQL server of this node that the keeper has no right to do."""

"""Operations on the local PostgreSQL server that need root: start, stop, rewind and re-clone."""

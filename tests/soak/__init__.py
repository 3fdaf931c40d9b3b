"""Soak test: under tenfold CPU overload, the VIP must not move in any timing profile."""

"""The liveness mode: clients must be served while all faults outside one quorum last."""

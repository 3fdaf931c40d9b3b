"""The decisions of the service runner, without I/O and without a clock."""

"""The decisions of the keeper, without I/O and without a clock."""

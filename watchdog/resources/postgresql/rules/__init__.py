"""The keeper's decision logic. It performs no I/O and reads no clock."""

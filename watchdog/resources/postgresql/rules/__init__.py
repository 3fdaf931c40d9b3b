"""The PostgreSQL manager's decision logic. It performs no I/O and reads no clock."""

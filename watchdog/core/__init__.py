"""The election: pure decisions. No I/O, no clock, no asyncio (tests/conventions keeps it so)."""

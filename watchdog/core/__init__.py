"""The election as a deterministic state machine: no I/O, no clock and no asyncio."""

"""The local control socket: frames, messages, an asyncio server and a blocking client.

This package does not import `watchdog`, so other programs can copy it. See docs/reference/ipc.md.
"""

"""Event handlers, by the sender of the event."""

"""The guardian's network operations: addresses, announcements and the gate."""

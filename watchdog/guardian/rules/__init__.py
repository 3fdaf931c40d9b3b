"""The guardian's decisions about escalation and teardown. Pure: no clock, file or system call."""

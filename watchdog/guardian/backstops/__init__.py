"""Safeguards that remove the VIPs if the guardian fails: a backup process and machine resets."""

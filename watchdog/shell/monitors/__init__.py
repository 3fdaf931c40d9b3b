"""Monitors of the local machine and of the links to peers."""

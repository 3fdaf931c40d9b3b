"""Probes of the VIPs and their services from the other nodes. They never move a VIP."""

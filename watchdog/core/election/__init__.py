"""Voting, leases and handover: which node leads."""

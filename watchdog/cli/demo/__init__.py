"""`quorumdog demo` (main.py), and the virtual cluster that it shares with the system tests."""

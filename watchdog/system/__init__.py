"""Linux interfaces and file handling shared by all processes. Standard library only."""

"""Access to Linux and to files, for all processes. Standard library only."""

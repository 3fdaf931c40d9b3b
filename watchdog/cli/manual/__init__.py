"""Generates the manual pages and the shell completions, when quorumdog is installed or packaged."""

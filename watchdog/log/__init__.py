"""The log of every process, and the history: the copy of it that each node keeps on disk."""

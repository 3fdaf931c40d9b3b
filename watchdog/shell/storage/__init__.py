"""The files that the node process writes."""

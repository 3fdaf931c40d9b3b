"""The plan: the validated configuration of one node, as every process receives it."""

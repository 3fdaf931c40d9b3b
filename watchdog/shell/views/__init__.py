"""Builds the control socket replies that describe the node and the cluster. Pure."""

"""Pure functions that build the control socket replies about the node and the cluster."""

"""Commands that report the state and the history of the cluster."""

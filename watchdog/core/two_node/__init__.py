"""Two-node clusters: the deciding vote, and the ways to take it over from a silent peer."""

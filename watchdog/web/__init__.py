"""A separate process (the "health port") that serves load balancers and monitoring over HTTP.

It is a read-only client of the node's control socket, and no lease depends on it. Health checks use
a fresh status or fail; they never fall back to an old one. docs/reference/http.md lists the paths
and metrics.
"""

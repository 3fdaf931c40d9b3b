"""The health port: a separate process that answers load balancers and monitoring over HTTP.

It only reads. It is a normal client of the node's control socket, and no lease depends on
it. Each answer comes from a status that is at most a moment old, never from an earlier state.
docs/http.md describes all paths and metrics. `overview` decides what the page for people says.
"""

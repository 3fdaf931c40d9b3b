"""The health-check process, which tests this node's services and reports to the node process.

`processes` and `probes` test services. `detector` turns the outcomes of one probe into a verdict,
`check` combines the probes of a check, and `summary` combines all checks into one report. `runner`
connects these parts. `watchdog.child.node_link` is the connection to the node process and
`restart_client` the one to the guardian. docs/lifecheck.md is the user documentation.
"""

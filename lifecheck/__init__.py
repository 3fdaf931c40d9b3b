"""The health-check process, which tests this node's services and reports to the node process.

`processes` and `probes` test services, and `probers` decides when. `detector` turns the outcomes of
one probe into a verdict, `check` combines the probes of a check, and `reports` combines all checks.
`runner` connects these parts to the node process and the guardian. docs/lifecheck.md is the user
documentation.
"""

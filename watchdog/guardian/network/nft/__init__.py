"""A minimal nf_tables client over raw nfnetlink, and the gate's ruleset."""

"""A minimal nf_tables client over raw nfnetlink, and the rules that block VIPs without a lease."""

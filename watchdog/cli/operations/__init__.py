"""Commands that change a running cluster: maintenance, membership, keys and recovery."""

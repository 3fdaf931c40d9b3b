"""The privileged main process: enforces the lease and manages VIPs and hooks. Stdlib only."""

"""Commands that test and control health checks, hooks, services and fence agents."""

"""Commands that move the coordinator or suspend failover."""

"""The guardian's decisions on acquiring and releasing VIPs, without clock, file or system call."""

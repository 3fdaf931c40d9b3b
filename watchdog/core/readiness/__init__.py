"""The rules that find the problems of a cluster. `watchdog.core.failover` combines them."""

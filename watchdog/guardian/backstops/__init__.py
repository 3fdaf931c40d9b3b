"""Backstops that remove the VIPs if the guardian fails: sentinel, watchdog and self-fence."""

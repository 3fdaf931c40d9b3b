"""What removes the VIPs if the guardian fails: sentinel, hardware watchdog, self-fence."""

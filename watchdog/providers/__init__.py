"""Programs that move an external address, and the protocol in which the daemon calls them."""

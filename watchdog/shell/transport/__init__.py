"""TLS connections and UDP datagrams between nodes."""

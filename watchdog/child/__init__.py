"""Code shared by the guardian's child processes: start-up, packets and connections."""

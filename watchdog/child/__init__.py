"""What the guardian's child processes share: start-up, packets and connections."""

"""The protocols between the processes of a node, and the start-up of the guardian's children."""

"""Talks to the replicated servers whose agents do not measure their lag."""

"""Tests of the unit under a real systemd (`make boot`). They take minutes and must run alone."""

"""Tests of the service runner's decisions."""

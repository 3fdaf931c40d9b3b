"""Tests of the service runner."""

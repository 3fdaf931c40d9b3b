"""Tests of the Debian package on clean systems (`make packages`). They need the network."""

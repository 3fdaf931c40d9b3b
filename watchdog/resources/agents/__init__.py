"""Runs the agents of services: OCF agents, LSB scripts, systemd units, programs, fence agents."""

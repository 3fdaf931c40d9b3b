"""Parses and validates the managed services (`[service.NAME]`) and the fence agent options."""

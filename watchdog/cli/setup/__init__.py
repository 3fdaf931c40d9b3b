"""Commands that create and validate a configuration."""

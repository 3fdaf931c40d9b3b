"""Commands that list, control and test services."""

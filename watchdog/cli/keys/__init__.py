"""Commands that generate and rotate the authentication key."""

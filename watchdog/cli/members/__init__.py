"""Commands that change cluster membership."""

"""The guardian's directories, locks and files."""

"""The unprivileged node process, which does all I/O for the pure election logic in `core`."""

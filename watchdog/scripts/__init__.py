"""The script runner: the root process that runs notify scripts and privileged checks."""

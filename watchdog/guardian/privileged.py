"""Alias of `programs.privileged`, for a 0.1.0 guardian still running after a package upgrade."""

import sys

from watchdog.guardian.programs.privileged import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

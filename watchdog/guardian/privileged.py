"""Alias of `watchdog.guardian.programs.privileged` for guardians of release 0.1.0.

Such a guardian keeps running after a package upgrade, until the service is restarted.
"""

import sys

from watchdog.guardian.programs.privileged import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

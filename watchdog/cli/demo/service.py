"""The service that a demo node monitors: answers on the VIP with the node's name until killed.

Usage: `python -m watchdog.cli.demo.service NODE PIDFILE [VIP]`, in the node's namespace.
"""

import os
import select
import sys
from pathlib import Path

from watchdog.cli.demo.observer import EchoService


def main() -> None:
    node, pidfile, *vips = sys.argv[1:]
    services = [EchoService(vip, node) for vip in vips]
    # Renamed into place, so that the health check never reads an empty pidfile.
    fresh = Path(f"{pidfile}.new")
    fresh.write_text(f"{os.getpid()}\n", encoding="ascii")
    fresh.chmod(0o644)  # the health check may run as another user
    fresh.replace(pidfile)
    while True:
        for service in select.select(services, [], [])[0]:
            service.answer()


if __name__ == "__main__":
    main()

"""Retakes the README's picture of the status page, from a real cluster.

Needs root, chromium and pngquant.
"""

import subprocess

from harness.cluster import VIPS, run_cluster
from tests.support import REPOSITORY
from tests.system.interfaces.health import PORT, TABLES, leaders

PICTURE = REPOSITORY / "docs/status-page.png"
WINDOW = "1040,540"  # wide enough for three nodes in a row
SCALE = 0.875


def main() -> None:
    with run_cluster(vips=VIPS[:1], tables=TABLES, has_service=True) as cluster:
        leader = cluster.wait_healthy(120)
        cluster.wait("the health ports", lambda: leaders(cluster) == {leader}, 60)
        raw = cluster.folder / "page.png"
        browser = cluster.as_client(
            "chromium",
            "--headless",
            "--no-sandbox",  # required as root
            "--hide-scrollbars",
            f"--user-data-dir={cluster.folder / 'browser'}",
            f"--window-size={WINDOW}",
            f"--force-device-scale-factor={SCALE}",
            f"--screenshot={raw}",
            f"http://{cluster.address(leader)}:{PORT}/",
        )
        subprocess.run(browser, check=True, timeout=180)
        subprocess.run(["pngquant", "--force", "--strip", "--output", PICTURE, raw], check=True)


if __name__ == "__main__":
    main()

"""`python -m tests.kernels`: verify the kernel table in docs/reference/commands.md.

Exit code 0: every row is confirmed; 1: a row is wrong or could not be tested.
"""

import argparse
import re
import signal
import sys
import time
from collections.abc import Sequence
from contextlib import closing
from typing import Final, NamedTuple

from tests.kernels.guest import RESULT, STEP
from tests.kernels.kernel import SECONDS_MAX, NoKernelError, boot, download
from tests.support import REPOSITORY

PAGE: Final = REPOSITORY / "docs" / "reference" / "commands.md"
COLUMN: Final = re.compile(r"Debian (\d+) \(Linux (\d+\.\d+)\)")


class Claims(NamedTuple):
    """What the documentation's table states about one kernel."""

    series: str
    """Of the kernel: `6.1`."""
    rows: dict[str, bool]
    """Maps each feature to whether the documentation says that it works."""


def claims(page: str) -> dict[str, Claims]:
    """The columns of the table of kernels, by the release of Debian."""
    lines = page.splitlines()
    (first,) = (number for number, line in enumerate(lines) if COLUMN.search(line))
    found = {release: Claims(series, {}) for release, series in COLUMN.findall(lines[first])}
    for line in lines[first + 2 :]:
        if not line.startswith("|"):
            break
        what, *cells = (cell.strip() for cell in line.strip("|").split("|"))
        for column, cell in zip(found.values(), cells, strict=True):
            column.rows[what] = {"yes": True, "no": False}[cell]
    return found


def main(arguments: Sequence[str] | None = None) -> int:
    """Test each kernel in turn, and return the exit code."""
    claimed = claims(PAGE.read_text(encoding="utf-8"))
    parser = argparse.ArgumentParser(prog="python -m tests.kernels", description=__doc__)
    parser.add_argument("--only", choices=claimed, help="this release of Debian alone")
    only = parser.parse_args(arguments).only
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    releases = [only] if only else list(claimed)
    wrong = [release for release in releases if not is_true(release, claimed[release])]
    for release in releases:
        verdict = "is NOT confirmed" if release in wrong else "is true"
        print(f"The table in docs/reference/{PAGE.name} {verdict} for Debian {release}.")
    return 1 if wrong else 0


def is_true(release: str, claimed: Claims) -> bool:
    """Test one kernel, print the results, and return whether they match the documentation."""
    print(f"Debian {release}: apt looks for its newest kernel", flush=True)
    try:
        package = download(release)
    except NoKernelError as error:
        print(f"  not tried: {error}")
        return False
    name = package.name.partition("_")[0]
    if not name.startswith(f"linux-image-{claimed.series}."):
        print(f"  not tried: it is {name}, but the page speaks of Linux {claimed.series}")
        return False
    print(f"  {name} is unpacked, and started in a virtual machine. This takes minutes,")
    print(f"  many on a busy machine, and is given up after {SECONDS_MAX / 60:.0f}.", flush=True)
    began, found, others = time.monotonic(), dict[str, bool](), list[str]()
    with closing(boot(package)) as lines:
        for line in lines:
            kind, _, text = line.partition("|")
            if kind == RESULT:
                what, answer, detail = text.split("|", 2)
                found[what] = answer == "yes"
                text = f"{answer:3} {what}{detail and f': {detail}'}"
                if found[what] != claimed.rows.get(what):
                    text += f"  <- docs/reference/{PAGE.name} says something else"
            elif kind != STEP:
                others.append(line)
                continue
            print(f"  {time.monotonic() - began:4.0f} s  {text}", flush=True)
    if found == claimed.rows:
        return True
    for what in claimed.rows.keys() - found.keys():
        print(f"  not tried: {what}")
    print("  What else the virtual machine printed:", *others, sep="\n    ")
    return False


if __name__ == "__main__":
    sys.exit(main())

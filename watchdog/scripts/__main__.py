"""Entry point of the script runner. Only the privileged guardian process starts it.

With `--unit`, this process only starts the runner in that transient systemd unit, which has none of
the restrictions of quorumdog's own unit, passes its descriptors on, and exits.
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path
from typing import Final

from watchdog.plan.model import PLAN_SIZE_MAX, parse_plan
from watchdog.resources.services import launcher
from watchdog.scripts import runner

COMMAND: Final = (sys.executable, "-I", "-m", "watchdog.scripts")
REQUIRED: Final = ("plan", "guard", "history")
DESCRIPTORS: Final = (*REQUIRED, "reload", "activity")
PROPERTIES: Final = (
    "Description=quorumdog: scripts outside the sandbox, and the daemons that they started",
    "DefaultDependencies=no",  # it must stay up during shutdown to run notify_stop
    "KillMode=process",  # daemons outlive the runner
    "OOMPolicy=continue",
)


def main(args: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="scripts")
    for kind in DESCRIPTORS:
        parser.add_argument(f"--{kind}-fd", dest=kind, type=int, required=kind in REQUIRED)
    parser.add_argument("--sandbox", action="store_true")
    parser.add_argument("--unit")
    parser.add_argument("--socket")
    parser.add_argument("--peer", type=int)
    options = parser.parse_args(args)
    fds = {kind: fd for kind in DESCRIPTORS if (fd := getattr(options, kind)) is not None}
    if options.socket:
        link, received = launcher.receive(options.socket, options.peer)
        link.close()
        os.dup2(received[sys.stderr.fileno()], sys.stderr.fileno())
        fds = {kind: received[fd] for kind, fd in fds.items()}
    elif options.unit:
        run_dir = parse_plan(os.pread(fds["plan"], PLAN_SIZE_MAX, 0)).node.run_dir
        path = Path(run_dir, "launcher.sock")
        try:
            launcher.start_unit(options.unit, PROPERTIES, [*COMMAND, *args], path, [*fds.values()])
        except (OSError, subprocess.CalledProcessError) as error:
            sys.exit(f"scripts: cannot start outside of the unit: {error}")
        return 0
    return runner.serve(fds, is_sandboxed=options.sandbox)


if __name__ == "__main__":
    # os._exit skips the interpreter's clean-up, which would wait for a thread that hangs.
    os._exit(main(sys.argv[1:]))

"""The reload worker: a short-lived process for privileged steps that may block.

The worker reads the new configuration from descriptor 3 and sets the control socket's group. If
`--reload-fd` is given, it also opens the descriptors that the new checks need. It sends them and
the configuration over that socket to the health-check process.
"""

import contextlib
import grp
import os
import socket
import sys

from watchdog.guardian import directories
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.programs import children, privileged
from watchdog.plan import feed as plan_feed
from watchdog.plan.model import PLAN_SIZE_MAX, NodePlan, parse_plan


def main(arguments: list[str]) -> int:
    node = parse_plan(os.pread(privileged.PLAN_FD, PLAN_SIZE_MAX, 0)).node
    log = GuardianLog(sys.stderr.fileno(), is_json=node.log_json, node=node.name)
    if children.FEED_OPTION in arguments:
        _deliver(node, log)
    try:
        if "--group" in arguments:
            _change_group(node)
    except (OSError, KeyError) as error:
        log.warning("reload_incomplete", why=f"[ipc] group is not set on {node.run_dir}: {error}")
        return 1
    return 0


def _deliver(node: NodePlan, log: GuardianLog) -> None:
    names: list[str] = []
    fds = [privileged.PLAN_FD]
    for option, opened in privileged.open_all(node.lifecheck, log):
        if len(fds) + len(opened) <= plan_feed.DESCRIPTORS_MAX:  # false only with hundreds of CPUs
            names += [option.removeprefix("--")] * len(opened)
            fds += opened
    with socket.socket(fileno=children.FEED_FD) as feed:
        plan_feed.send(feed, {"opened": names}, fds)


def _change_group(node: NodePlan) -> None:
    account, _ = children.account_for(node.user)
    gid = account.gid if account else os.getegid()
    if node.ipc.group:
        gid = grp.getgrnam(node.ipc.group).gr_gid
    os.chown(node.run_dir, -1, gid)
    directories.share(node.run_dir)
    with contextlib.suppress(FileNotFoundError):  # a new socket inherits the directory's group
        os.chown(node.ipc.path, -1, gid, follow_symlinks=False)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

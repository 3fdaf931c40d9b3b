"""A power switch for lab machines, with a standard fence agent that really cuts their power."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from harness import pair
from harness.cluster import SystemCluster
from harness.processes import put_script

FENCE_LINE: Final = 'fence = ["{shared}/fence_lab"]\n'
"""The line of [cluster] for this agent."""
POLL_S: Final = 0.01
AGENT: Final = r"""
cd "${0%/*}" || exit 1
while IFS== read -r name value; do
    case $name in action) action=$value ;; nodename) node=$value ;; esac
done
if [ "$action" = metadata ]; then
    echo '<resource-agent name="fence_lab"><parameters/><actions>'
    printf '<action name="%s"/>\n' off status metadata
    echo '</actions></resource-agent>'
    exit 0
fi
[ "$action" = off ] && echo "$QUORUMDOG_NODE $node" >> switch.calls
if [ -e switch.broken ]; then echo "the switch does not answer"; exit 1; fi
case $action in
off) [ -e "$node.off" ] || : > "$node.cut"; until [ -e "$node.off" ]; do sleep 0.01; done ;;
status) [ -e "$node.off" ] && exit 2 ;;
esac
exit 0
"""


class PowerSwitch:
    def __init__(self, cluster: SystemCluster, after_cut: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._after_cut = after_cut
        self._lock = threading.Lock()
        self._calls = cluster.folder / "switch.calls"
        self._calls.touch()
        put_script(cluster.folder / "fence_lab", AGENT)

    def is_off(self, name: str) -> bool:
        return (self._cluster.folder / f"{name}.off").exists()

    def calls(self) -> list[str]:
        """Return "CALLER TARGET" for each attempt to power a machine off."""
        return self._calls.read_text().splitlines()

    def set_broken(self, *, is_broken: bool) -> None:
        flag = self._cluster.folder / "switch.broken"
        if is_broken:
            flag.touch()
        else:
            flag.unlink(missing_ok=True)

    def power_off(self, name: str) -> None:
        with self._lock:
            if not self.is_off(name):
                pair.power_off(self._cluster, name)
                self._after_cut(name)
                (self._cluster.folder / f"{name}.off").touch()

    def power_on(self, name: str, *, is_connected: bool = True) -> None:
        with self._lock:
            for suffix in ("cut", "off"):
                (self._cluster.folder / f"{name}.{suffix}").unlink(missing_ok=True)
            if is_connected:
                self._cluster.lab.heal(name)
            self._cluster.start(name)

    def serve(self, done: threading.Event) -> None:
        while not done.wait(POLL_S):
            for request in self._cluster.folder.glob("*.cut"):
                request.unlink(missing_ok=True)
                self.power_off(request.stem)


@contextmanager
def power_switch(
    cluster: SystemCluster, after_cut: Callable[[str], None] = lambda _: None
) -> Iterator[PowerSwitch]:
    """Install the agent, before the daemons start. `after_cut` kills a machine's workloads."""
    switch, done = PowerSwitch(cluster, after_cut), threading.Event()
    thread = threading.Thread(target=switch.serve, args=(done,))
    thread.start()
    try:
        yield switch
    finally:
        done.set()
        thread.join()

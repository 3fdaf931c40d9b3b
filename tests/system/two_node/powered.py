"""A pair with managed services and a power switch."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from harness.pair import run_pair
from harness.power_switch import FENCE_LINE, PowerSwitch, power_switch
from harness.processes import put_script
from harness.safety import guarded
from tests.system.services.managed import AGENT, Managed
from tests.system.services.test_promotion import AGENT as DATABASE_AGENT


@contextmanager
def powered_pair(mode: str, tables: str = "") -> Iterator[tuple[Managed, PowerSwitch]]:
    """At the end, no two nodes have held the VIP or run a service together."""
    options = FENCE_LINE + 'fence_delay = "2s"\nfence_poll = "2s"'
    with run_pair(mode, cluster=options, tables=tables, start=False) as pair:
        lab = Managed(pair)

        def lose_memory(name: str) -> None:
            lab.clear(name)
            shutil.rmtree(f"/run/{lab.groups(name).name}", ignore_errors=True)

        for name in pair.names:
            put_script(lab.file(name, "agent"), AGENT)
            put_script(lab.file(name, "db"), DATABASE_AGENT)
            lab.file(name, "data").mkdir(exist_ok=True)
            lose_memory(name)  # a reused inode may have the tag of an interrupted run
        try:
            with power_switch(pair, lose_memory) as switch, guarded(lab.events):
                pair.cluster.start_all()
                yield lab, switch
            assert not any("event=crashed" in pair.log(name) for name in pair.names)
            pair.expect_not_too_many()
        finally:
            pair.stop_all()
            for name in pair.names:
                lose_memory(name)

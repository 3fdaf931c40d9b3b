"""Long round-trip times are logged once and shown in `status` after two polls."""

import os

from tests.unit.watchdog.shell.samples import plan
from watchdog.log.writer import LogWriter
from watchdog.shell.monitors.rtt import RttMonitor


def test_long_round_trips_in_two_polls_are_reported_until_they_recover() -> None:
    """On a busy machine the first packets of a connection are slow without a long distance."""
    links: dict[str, dict[str, float | None]] = {"beta": {"rtt_ms": None}, "gamma": {"rtt_ms": 0.1}}
    read, write = os.pipe()
    log = LogWriter("alpha", "node", fd=write)
    monitor = RttMonitor(plan(), lambda: links, log)
    said = []
    for rtt_ms in (150.0, 0.2, 150.0, 151.0, 151.0, 0.3, None):
        links["beta"] = {"rtt_ms": rtt_ms}
        monitor.poll()
        said.append("150 ms to beta" in monitor.warning or "151 ms to beta" in monitor.warning)
    log.close()
    os.close(write)
    with os.fdopen(read) as lines:
        assert lines.read().count("event=round_trips_long") == 1
    assert said == [False, False, False, True, True, False, False]

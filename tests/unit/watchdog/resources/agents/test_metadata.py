"""The XML of agents."""

import pytest

from watchdog.resources.agents.metadata import read

XML = """INFO: a log line
<?xml version="1.0"?>
<resource-agent name="T"><parameters>
<parameter name="device" required="1"><shortdesc>block device</shortdesc></parameter>
<parameter name="pidfile"><content default="/run/t.pid"/></parameter>
<parameter name="test20url"/>
</parameters><actions>
<action name="start" timeout="2m"/><action name="stop" timeout="90"/>
<action name="promote"/><action name="demote"/>
<action name="monitor" role="Promoted" timeout="30s" interval="5s"/>
<action name="monitor" depth="0" timeout="30s" interval="45s"/>
<action name="monitor" depth="10" timeout="40s" interval="1min"/>
<action name="monitor" depth="20" timeout="50s" interval="2min"/>
</actions></resource-agent>
"""


def test_times_and_parameters_are_read() -> None:
    """A number without a unit means seconds."""
    meta = read(XML)
    assert (meta.timeouts_ms["start"], meta.timeouts_ms["stop"]) == (120_000, 90_000)
    assert meta.monitors[0] == (0, 5000, 30_000)
    assert meta.parameters["device"] == (True, "", "block device")


@pytest.mark.parametrize("text", ["", "usage: T", XML[:200], XML.replace("block", "&a;")])
def test_output_that_is_not_agent_metadata_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"element|invalid"):
        read(text)

"""When a faulty link raises its alarm, and when the alarm clears."""

from watchdog.conditions import alarm_texts, cluster
from watchdog.shell.transport.datagram_paths import NOT_RECEIVED
from watchdog.shell.transport.redundancy import NOT_HEARD, LinkAlarm
from watchdog.status import findings

DELAY = 10
ALARM = alarm_texts.PEER_LINK_DOWN.report(
    detail="the link to beta at 10.1.0.12 is down: no carrier"
)


def links(first: object = "", second: object = "", peers: tuple[str, ...] = ("beta",)) -> dict:
    rows = (("10.0.0.12", first), ("10.1.0.12", second))
    return {(peer, address): why for peer in peers for address, why in rows if why}


def test_only_an_uninterrupted_fault_raises_the_alarm_and_a_repair_clears_it() -> None:
    alarm, broken = LinkAlarm("alpha", DELAY), links(second="no carrier")
    steps = [(broken, 0), (links(), 5), (broken, 6), (broken, 15), (broken, 16), (links(), 17)]
    assert [alarm.update(*step) for step in steps] == [None, None, None, None, ALARM, None]


def test_a_peer_that_is_off_neither_raises_nor_clears_the_alarm() -> None:
    alarm, off = LinkAlarm("alpha", DELAY), links(NOT_HEARD, NOT_HEARD)
    assert alarm.update(off, 0) is alarm.update(off, 100) is None
    assert alarm.update(links(second="no carrier"), 101) is None
    assert alarm.update(links(second="no carrier"), 111) == alarm.update(off, 200) == ALARM
    assert alarm.update({}, 201) is None


def test_the_text_is_bounded_in_a_large_cluster() -> None:
    alarm, broken = LinkAlarm("alpha", 0), links(second="no carrier", peers=tuple("abcdefgh"))
    assert alarm.update(broken, 0).text.endswith("c at 10.1.0.12 is down: no carrier; and 5 more")


def test_status_names_the_node_of_a_one_way_link_without_reading_the_text() -> None:
    report = LinkAlarm("alpha", 0).update(links(second=NOT_RECEIVED), 0)
    start = "the link to beta at 10.1.0.12 is down: it receives nothing from"
    assert report.text == f"{start} this node"
    shown = findings.problem("alpha", cluster.PEER_LINK_DOWN, "ignored", report.occurrence)
    assert str(shown.text) == f"on alpha, {start} alpha"

"""When a faulty link raises its alarm, and when the alarm clears."""

from watchdog.shell.transport.redundancy import NOT_HEARD, LinkAlarm

DELAY = 10
TEXT = "the link to beta at 10.1.0.12 is down: no carrier"


def links(first: str = "", second: str = "", peers: tuple[str, ...] = ("beta",)) -> dict:
    rows = [
        {"address": address, "up": not problem, "connected": False, "problem": problem}
        for address, problem in (("10.0.0.12", first), ("10.1.0.12", second))
    ]
    return dict.fromkeys(peers, rows)


def test_only_an_uninterrupted_fault_raises_the_alarm_and_a_repair_clears_it() -> None:
    alarm, broken = LinkAlarm(DELAY), links(second="no carrier")
    steps = [(broken, 0), (links(), 5), (broken, 6), (broken, 15), (broken, 16), (links(), 17)]
    assert [alarm.update(*step) for step in steps] == ["", "", "", "", TEXT, ""]


def test_a_peer_that_is_off_neither_raises_nor_clears_the_alarm() -> None:
    alarm, off = LinkAlarm(DELAY), links(NOT_HEARD, NOT_HEARD)
    assert alarm.update(off, 0) == alarm.update(off, 100) == ""
    assert alarm.update(links(second="no carrier"), 101) == ""
    assert alarm.update(links(second="no carrier"), 111) == alarm.update(off, 200) == TEXT
    assert alarm.update({}, 201) == ""


def test_the_text_is_bounded_in_a_large_cluster() -> None:
    alarm, broken = LinkAlarm(0), links(second="no carrier", peers=tuple("abcdefgh"))
    assert alarm.update(broken, 0).endswith("c at 10.1.0.12 is down: no carrier; and 5 more")

"""Results are computed only from observations; each test writes its own observations."""

from typing import Any

from watchdog.cli.demo.timeline import holders, outages, problems, render, unanswered

MS = 1_000_000
VIP = "10.77.0.100"
Story = list[dict[str, Any]]


def start() -> dict[str, Any]:
    """Return the first observation."""
    return {"t": 0, "kind": "start", "vips": [VIP]}


def address(ms: int, node: str, *, up: bool, what: str = VIP) -> dict[str, Any]:
    """Return an address change in a kernel."""
    return {"t": ms * MS, "kind": "address", "node": node, "address": what, "up": up}


def stamp(ms: int, node: str, event: str) -> dict[str, Any]:
    """Return an entry written by a hook."""
    return {"t": ms * MS, "kind": "stamp", "node": node, "event": event}


def answers(first_ms: int, last_ms: int, node: str) -> Story:
    """Return questions every 5 ms, all of them answered."""
    return [
        {"t": ms * MS, "kind": kind, "seq": ms, "node": node}
        for ms in range(first_ms, last_ms + 1, 5)
        for kind in ("asked", "answer")
    ]


def fault(ms: int, title: str = "killed") -> dict[str, Any]:
    """Return a fault caused by the demo."""
    return {"t": ms * MS, "kind": "fault", "title": title}


def end(ms: int) -> dict[str, Any]:
    """Return the last observation that counts."""
    return {"t": ms * MS, "kind": "end"}


def failover() -> Story:
    """Return one fault: alpha loses the VIP, and beta takes over."""
    story = [
        start(),
        address(5, "alpha", up=True),
        *answers(10, 100, "alpha"),
        fault(102),
        address(103, "alpha", up=False),
        address(140, "beta", up=True),
        *answers(145, 300, "beta"),
        end(300),
    ]
    return sorted(story, key=lambda one: int(one["t"]))


def test_a_quick_hand_over_has_one_holder() -> None:
    """If the old holder ends first, there is one holder, however short the gap is."""
    assert holders([start(), address(1, "a", up=True), address(2, "a", up=False)]).most == 1
    both = [address(1, "a", up=True), address(2, "a", up=False), address(2, "b", up=True)]
    assert holders([start(), *both]).most == 1


def test_an_overlap_of_an_instant_is_two_holders() -> None:
    """There is no tolerance: an overlap at the same timestamp counts."""
    story = [
        start(),
        address(1, "a", up=True),
        address(2, "b", up=True),
        address(2, "a", up=False),
    ]
    assert holders(story).nodes == ("a", "b")
    assert any("2 SIMULTANEOUS HOLDERS: a and b" in text for text in problems(story))


def test_other_addresses_do_not_count_as_vips() -> None:
    """Nodes have their own addresses too."""
    story = [start(), address(1, "a", up=True), address(2, "b", up=True, what="10.77.0.12")]
    assert holders(story).most == 1


def test_a_renewed_address_is_still_one_holder() -> None:
    """Kernels report each renewal of an address like a new address."""
    story = [start(), *(address(ms, "a", up=True) for ms in range(5)), address(9, "a", up=False)]
    assert holders(story).most == 1
    assert render(story).count("a acquired") == 1


def test_a_node_with_two_vips_is_one_holder_until_both_are_gone() -> None:
    """A node must hold all VIPs or none, but one of several already counts as holding."""
    other = "fd77::100"
    story = [
        {"t": 0, "kind": "start", "vips": [VIP, other]},
        address(1, "a", up=True),
        address(1, "a", up=True, what=other),
        address(2, "a", up=False),
        address(3, "b", up=True),
    ]
    assert holders(story).most == 2


def test_an_outage_is_the_longest_time_between_two_answers() -> None:
    """It is measured from the last answer of the old holder to the first one of the new holder."""
    (outage,) = outages(failover())
    assert outage.gap_ns == 45 * MS
    assert (outage.before, outage.after) == ("alpha", "beta")
    assert problems(failover()) == []


def test_an_outage_that_comes_late_in_the_window_is_found() -> None:
    """A cut is noticed a second later, and its end may cause an outage too."""
    story = [start(), address(1, "a", up=True), *answers(5, 100, "a"), fault(50)]
    story += [*answers(400, 500, "a"), end(500)]
    assert [outage.gap_ns for outage in outages(story)] == [300 * MS]


def test_each_fault_has_its_own_window() -> None:
    """The outage of the second fault does not count for the first."""
    story = [*failover()[:-1], fault(301, "second"), *answers(500, 600, "alpha"), end(600)]
    assert [outage.gap_ns for outage in outages(story)] == [45 * MS, 200 * MS]


def test_a_service_that_never_recovers_is_a_problem() -> None:
    """There is no duration for an outage that did not end."""
    story = [one for one in failover() if one.get("node") != "beta"]
    assert [outage.gap_ns for outage in outages(story)] == [None]
    assert problems(story) == ["the service did not recover after: killed"]


def test_outages_after_the_end_do_not_count() -> None:
    """Stopping the demo interrupts the service too."""
    story = [*failover(), *answers(900, 950, "beta")]
    assert [outage.gap_ns for outage in outages(story)] == [45 * MS]


def test_a_node_holds_the_service_between_its_recorded_hook_runs() -> None:
    """Without root there are no addresses to observe."""
    story = [
        start(),
        stamp(1, "a", "escalation"),
        fault(50),
        stamp(51, "a", "de_escalation"),
        stamp(91, "b", "escalation"),
        end(200),
    ]
    assert holders(story).most == 1
    assert [(o.gap_ns, o.after) for o in outages(story)] == [(40 * MS, "b")]


def test_two_overlapping_escalation_hooks_count_as_two_holders() -> None:
    """This is the planted error of a demo without root."""
    story = [start(), stamp(1, "a", "escalation"), stamp(2, "b", "escalation"), end(9)]
    assert holders(story).most == 2


def test_lost_kernel_events_invalidate_the_results() -> None:
    """With missing observations the results would be wrong."""
    story = [*failover(), {"t": 301 * MS, "kind": "lost"}]
    assert any("results are invalid" in text for text in problems(story))


def test_a_demo_without_any_holder_is_a_problem() -> None:
    """A demo in which no node ever led must not succeed."""
    assert problems([start(), end(5)]) == ["no node ever held the service"]


def test_unanswered_probes_are_counted_from_the_first_reply() -> None:
    """Before the first election there is no answer."""
    story = failover()
    story += [{"t": (105 + 5 * i) * MS, "kind": "asked", "seq": 105 + 5 * i} for i in range(8)]
    story.sort(key=lambda one: int(one["t"]))
    assert unanswered(story) == 8


def test_the_rendering_names_faults_holders_and_figures() -> None:
    """This is the text that users read."""
    text = render(failover())
    for part in ("--- killed", "outage     45.0 ms", "alpha -> beta", "holders at any instant: 1"):
        assert part in text
    assert "client: answered by beta, after a gap of 45.0 ms" in text


def without_de_escalation(*running: str) -> Story:
    """Return a failover in which the de-escalation hook of alpha records nothing."""
    return [
        start(),
        stamp(100, "alpha", "escalation") | {"running": ["alpha"]},
        fault(500),
        stamp(2000, "beta", "escalation") | {"running": list(running)},
        {"t": 3000 * MS, "kind": "end"},
    ]


def test_a_node_whose_service_was_killed_is_no_holder_although_its_hook_recorded_nothing() -> None:
    story = without_de_escalation("beta")
    text = "alpha had stopped the service, but its de-escalation hook had not finished"
    assert problems(story) == [text]
    assert [outage.gap_ns for outage in outages(story)] == [1500 * MS]
    assert text in render(story)


def test_a_node_whose_service_still_runs_is_a_second_holder() -> None:
    assert holders(without_de_escalation("alpha", "beta")).nodes == ("alpha", "beta")


def test_a_service_that_survives_its_de_escalation_hook_is_a_second_holder() -> None:
    story = without_de_escalation("alpha", "beta")
    story.insert(3, stamp(600, "alpha", "de_escalation"))
    assert holders(story).most == 2


def test_a_de_escalation_hook_that_runs_after_the_takeover_counts_as_a_second_holder() -> None:
    story = without_de_escalation("beta")
    story.insert(4, stamp(2100, "alpha", "de_escalation"))
    assert holders(story).most == 2


def test_two_services_that_ran_at_once_are_found_whatever_the_order_of_the_lines() -> None:
    story = [
        start(),
        stamp(100, "beta", "escalation") | {"running": ["alpha", "beta"]},
        stamp(200, "alpha", "escalation") | {"running": ["alpha"]},
    ]
    assert holders(story).most == 2

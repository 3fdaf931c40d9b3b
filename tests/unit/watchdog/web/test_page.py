"""The page as HTML: its structure, and protection against HTML injection."""

import base64
import hashlib
import re
from html.parser import HTMLParser
from typing import Any

from tests.unit.watchdog.history.nodes import Cluster
from tests.unit.watchdog.web.test_overview import NAMES, of, row, well
from watchdog.history.causes import explain
from watchdog.history.moves import find
from watchdog.status.parse import parse
from watchdog.web.overview import NodeReport, Overview, overview
from watchdog.web.page import HEADERS, render

EVIL = """'"><script>alert(1)</script><img src=//x onerror=a><a href=javascript:a>`</style>"""
VOID = {"meta", "link"}


class Reader(HTMLParser):
    """Collects elements, attributes and texts, and checks that every element is closed."""

    def __init__(self, page: bytes) -> None:
        super().__init__()
        self.tags: list[str] = []
        self.attributes: list[tuple[str, str | None]] = []
        self.texts: list[str] = []
        self.open: list[str] = []
        self.feed(page.decode())
        self.close()
        assert self.open == []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        self.attributes += attrs
        if tag not in VOID:
            self.open.append(tag)

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag

    def handle_data(self, data: str) -> None:
        if self.open[-1:] not in (["style"], ["script"]):
            self.texts.append(data)


def seen_with(body: dict[str, Any], beta: dict[str, Any], name: str = "a") -> Overview:
    """The page of alpha with the histories of a cluster in which a VIP has moved."""
    cluster = Cluster()
    cluster.a.say("inform_received", subject=name, uid=0, reason=name)
    cluster.resign("a", 5, f"unhealthy: {name}", "b")
    cluster.elect("b", 6, "a", f"unhealthy: {name}")
    histories = cluster.histories()
    moves = [explain(move, histories) for move in find(histories)]
    views = [
        NodeReport("alpha", parse(body)),
        NodeReport("beta", parse(beta)),
        NodeReport("gamma", None, name),
    ]
    return overview("alpha", views, moves, name, cluster.clock.ms)


def evil(value: Any, key: str = "") -> Any:
    """The same value with EVIL in every text that is free."""
    if isinstance(value, dict):
        return {one: evil(inner, one) for one, inner in value.items()}
    if isinstance(value, list):
        return [evil(inner, key) for inner in value]
    is_free = isinstance(value, str) and value not in NAMES and key not in {"state", "verdict"}
    return f"{value}{EVIL}" if is_free else value


def test_the_first_heading_is_the_coordinator_or_the_worst_problem() -> None:
    """Somebody opens the page because something is broken."""
    for body, first in (
        (well(), "alpha leads"),
        (row(well(), "beta", reachable=False), "beta is not reachable"),
        (
            well(coordinator=None),
            "no node is the coordinator, because the election has not finished",
        ),
    ):
        texts = Reader(render(seen_with(body, of("beta", well())))).texts
        assert texts[0] == f"{first} - pg-prod"
        assert texts[3] == first


def test_the_loss_of_a_failover_is_among_the_facts() -> None:
    """It decides whether an operator waits for the old primary."""
    for loss, shown in ((0, "nothing"), (1_234_567, "1,235 kB"), (900, "1 kB")):
        server = {"role": "primary", "loss_bytes": loss}
        texts = Reader(render(seen_with(well(postgresql=server), of("beta", well())))).texts
        assert texts[texts.index("A failover would lose") + 1] == shown


def test_maintenance_is_described_in_a_sentence() -> None:
    """With its end, so that the next operator knows whether it has been forgotten."""
    work = {"by": "eve", "reason": "disk", "until": "1970-01-12T15:00:00.000Z", "node": "beta"}
    maintenance = [work | {"kind": kind} for kind in ("drain", "pause", "switchover", "later")]
    maintenance.append({"kind": "pause"})
    texts = " ".join(
        Reader(render(seen_with(well(planned_work=maintenance), of("beta", well())))).texts
    )
    assert "beta is drained  until 15:00:00 disk, requested by eve" in texts
    assert "The VIPs move to beta at 15:00:00" in texts
    assert "Paused: failing checks do not move the VIPs , indefinitely" in texts


def test_no_text_becomes_an_element() -> None:
    """Every free text of both nodes and of the history tries it."""
    plain = Reader(render(seen_with(well(), of("beta", well()))))
    bodies = evil(well(alarms=[{"name": "A", "text": "b"}])), evil(of("beta", well(warnings=["w"])))
    found = Reader(render(seen_with(*bodies, name=EVIL)))
    assert found.tags.count("script") == plain.tags.count("script") == 1
    assert set(found.tags) <= {*plain.tags, "ul", "li", "p", "code", "strong"}
    names = {name for name, _ in found.attributes}
    assert not [name for name in names if name.startswith("on")]
    assert sum(EVIL[:20] in text for text in found.texts) > 10


def test_the_page_loads_nothing() -> None:
    """No other host is asked, also not by the browser's own search for an icon."""
    page = render(seen_with(well(), of("beta", well())))
    links = [value or "" for name, value in Reader(page).attributes if name in {"href", "src"}]
    assert links
    assert all(link.startswith(("#", "/v1/", "/metrics", "data:image/svg+xml,")) for link in links)
    assert b"@import" not in page
    assert b"url(" not in page


def test_only_the_own_style_and_script_are_allowed() -> None:
    """The browser compares their digests with the header."""
    page = render(seen_with(well(), of("beta", well())))
    policy = HEADERS["Content-Security-Policy"]
    assert policy.startswith("default-src 'none'; ")
    assert "unsafe" not in policy
    for name in (b"style", b"script"):
        (text,) = re.findall(b"<%s>(.*?)</%s>" % (name, name), page, re.DOTALL)
        digest = base64.b64encode(hashlib.sha256(text).digest()).decode()
        assert f"{name.decode()}-src 'sha256-{digest}'" in policy


def test_every_reference_within_the_page_has_its_target() -> None:
    """Signs, and the headings that name their sections for screen readers."""
    attributes = Reader(render(seen_with(well(), of("beta", well())))).attributes
    ids = [value for name, value in attributes if name == "id"]
    assert len(ids) == len(set(ids))
    used = {value for name, value in attributes if name == "aria-labelledby"}
    used |= {(value or "")[1:] for name, value in attributes if (value or "").startswith("#")}
    assert used <= {*ids}

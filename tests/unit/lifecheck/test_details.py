"""The rows for `status`: complete if possible, and never too large for one frame."""

from ipc.framing import pack_request
from lifecheck.details import details, row
from tests.unit.lifecheck.checks import RESTART, check, probe, process, quick
from watchdog.plan.model import OnFail


def test_a_row_has_the_verdict_and_its_time() -> None:
    """The reader computes the ages, because both use the same clock."""
    subject = check("web", probe(fails=1), probe("http"))
    subject.record(2500, 0, ok=False, detail="refused")
    assert row(subject, 9000) == {
        "name": "web",
        "verdict": "down",
        "reason": "refused",
        "since_boot_s": 2.5,
        "last_boot_s": 2.5,
        "fail_count": 1,
        "on_fail": "release",
        "when": "always",
        "pending": "",
        "overdue": False,
        "changed": "",
        "changed_left_s": None,
        "probes": [
            {
                "kind": "tcp",
                "verdict": "down",
                "reason": "refused",
                "pending": "",
                "last_boot_s": 2.5,
                "runs": 1,
                "failures": 1,
            },
            {
                "kind": "http",
                "verdict": "unknown",
                "reason": "",
                "pending": "",
                "last_boot_s": None,
                "runs": 0,
                "failures": 0,
            },
        ],
    }


def test_a_process_probe_is_shown_as_running_continuously() -> None:
    """Its last outcome may be old although the process is watched all the time."""
    subject = check("db", process())
    assert row(subject, 9000)["last_boot_s"] is None
    subject.record(2500, 0, ok=True, detail="pid 7")
    assert (row(subject, 9000)["since_boot_s"], row(subject, 9000)["last_boot_s"]) == (2.5, 9.0)


def test_on_fail_reads_as_it_was_written() -> None:
    """Users compare it with the file. For restarts it shows how many were used."""
    assert row(quick(on_fail=OnFail("priority", by=3)), 0)["on_fail"] == "priority:-3"
    assert row(quick(on_fail=RESTART), 0)["on_fail"] == "restart 0/2"
    muted = quick(on_fail=RESTART)
    muted.set(0, {"on_fail": "report"})
    assert row(muted, 0)["on_fail"] == "report"


def test_a_small_reply_is_not_shortened() -> None:
    """Nothing is left out without need."""
    found = details([quick()], ["process_connector"], 0)
    assert "cut" not in found
    assert found["accelerators"] == ["process_connector"]


def test_the_maximum_number_of_checks_fits_in_one_frame() -> None:
    """The answer may have 64 KiB: texts are shortened first, then probes are left out."""
    checks = [check(f"check-{number}", *[probe() for _ in range(16)]) for number in range(64)]
    for subject in checks:
        for index in range(16):
            subject.record(0, index, ok=True, detail="é" * 200)
    found = details(checks, [], 0)
    pack_request("q", {"verb": "answer", "rid": 1, "ok": True, "body": found})
    assert isinstance(found["checks"], list)
    assert len(found["checks"]) == 64


def test_rows_that_do_not_fit_are_counted() -> None:
    """The number of missing checks is better than nothing."""
    checks = [quick("n" * 63 + str(number)) for number in range(600)]
    found = details(checks, [], 0)
    pack_request("q", found)
    assert isinstance(found["checks"], list)
    assert found["cut"] == 600 - len(found["checks"])


def test_a_failure_that_does_not_count_yet_is_in_the_row() -> None:
    """The verdict is still UP, but the operator must see that the service is gone."""
    subject = check("db", process())
    subject.record(1000, 0, ok=True, detail="pid 63")
    subject.set(2000, {"fails": "100", "for": "10m"})
    assert row(subject, 2000)["pending"] == ""
    subject.record(3000, 0, ok=False, detail="no process")
    found = row(subject, 5000)
    assert (found["verdict"], found["pending"]) == ("up", "failing, 1 of 100: no process")
    assert (found["changed"], found["changed_left_s"]) == ("fails=100", 597.0)
    assert found["overdue"] is True, "by the file it would be DOWN"


def test_failures_below_the_configured_threshold_are_not_overdue() -> None:
    """One lost packet must not cause warnings in the monitoring."""
    subject = check("web", probe(fails=3))
    subject.record(1000, 0, ok=True, detail="")
    subject.record(2000, 0, ok=False, detail="refused")
    found = row(subject, 2000)
    assert (found["pending"], found["overdue"]) == ("failing, 1 of 3: refused", False)


def test_a_check_that_is_up_shows_the_latest_detail() -> None:
    """After a restart in time, the service has another process."""
    subject = check("db", process(fails=5))
    for now_ms, ok, detail in (
        (0, True, "pid 197"),
        (1, False, "no process"),
        (2, True, "pid 206"),
    ):
        subject.record(now_ms, 0, ok=ok, detail=detail)
    assert row(subject, 3)["reason"] == "pid 206"

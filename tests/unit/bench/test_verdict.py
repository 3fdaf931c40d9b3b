"""The goals for the time from a verdict to the first answer."""

from bench import verdict


def goals(ours, theirs):
    rows = [
        {
            "peer": peer,
            "faults": {verdict.FAULT: [{"first_answer_ms": t, "two_holders_s": 0} for t in times]},
            "busy_percent": 10,
            "problems": [],
        }
        for peer, times in (("quorumdog", ours), ("pgpool", theirs))
    ]
    return verdict.text({"reps": 2, "rows": rows}).splitlines()[-1]


def test_each_goal_is_judged_by_the_medians():
    assert goals([40, 60], [400, 400]) == "goal 100 ms: ok; 8.0 times shorter (goal 10: NO)"
    assert goals([90, 310], [4000, 4000]) == "goal 100 ms: NO; 20.0 times shorter (goal 10: ok)"


def test_a_run_without_an_answer_or_a_missing_product_meets_no_goal():
    assert "not judged" in goals([40, None], [4000, 4000])
    assert "not judged" in goals([40, 40], [])

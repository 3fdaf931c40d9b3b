"""A standby that clients could not find is reported, although its peers still reach it."""

from harness.pair import run_pair, wait_settled
from watchdog.cli.demo.lab import run

FILTERS = """
table arp mute {
    chain output { type filter hook output priority 0; arp operation reply drop; }
}
table ip6 mute {
    chain output { type filter hook output priority 0; icmpv6 type nd-neighbor-advert drop; }
}
"""


def test_filtered_arp_and_ndp_answers_are_reported_until_they_pass_again() -> None:
    with run_pair("manual") as pair:
        leader, standby = wait_settled(pair)
        nft = pair.lab.command(standby, ["nft", "-f", "-"])

        def blamed() -> list[str]:
            problems = pair.status(leader)["failover"]["problems"]
            return [one["node"] for one in problems if one["code"] == "arp_unanswered"]

        run(nft, FILTERS)
        pair.wait("both families", lambda: blamed() == [standby, standby], 40)
        assert pair.status(leader)["failover"]["state"] == "not_ready"
        run(nft, "delete table arp mute; delete table ip6 mute")
        pair.wait("the repair", lambda: not blamed(), 20)

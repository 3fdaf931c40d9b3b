"""Explains to users how long a failover takes with their timing, and what outages are tolerated.

The figures derive from the timing that the nodes use, and assume disk writes of 12 ms and a single
election round. docs/reference/configuration.md explains them.
"""

from watchdog.config.check_schema import CheckConfig, LogGrowthOptions, ProbeConfig, ProcessOptions
from watchdog.config.checks import retry_ms
from watchdog.config.derived import counts_gate, timing_of, watchdog_ms
from watchdog.config.schema import ClusterConfig, Config, plain_values
from watchdog.config.timing import in_ms, outage_ms
from watchdog.config.two_node import active_mode
from watchdog.core.two_node.deciding_vote import ABSENCE_MAX_NS
from watchdog.plan.model import NodePlan
from watchdog.timing.duration import format_ms
from watchdog.timing.instant import MS
from watchdog.timing.intervals import Timing


def budget(config: Config) -> list[str]:
    """Return the lines that explain the failover times; the first names the timing profile."""
    timing = timing_of(config.cluster, config.hooks, config.timing)
    ms = in_ms(timing)
    kind = "own" if config.timing.model_fields_set else config.cluster.timing
    silence = f"{tolerated_silence(timing)} without replies from a quorum cause no failover"
    off = f"{ms['hard'] / 1000:.2f} s after the last lease renewal (hard)"
    promise = f"no other node is elected for {ms['promise'] / 1000:.2f} s"
    lines = [
        f"silent death of the coordinator: {_silent_death(config, ms['promise'])}",
        f"tolerated silence: {silence} (soft {ms['soft']} ms, beacons every {ms['beacon']} ms)",
        f"VIP release deadline: {off}; {promise}",
    ]
    if active_mode(config.cluster, config.nodes):
        lines.insert(1, "loss of the standby: no outage, because the coordinator continues alone")
    if config.hooks.de_escalation is not None:
        share = ms["deesc"] * 100 // outage_ms(timing)[2]
        lines.append(
            f"de-escalation hook: killed after {ms['deesc'] / 1000:.2f} s,"
            f" which is {share} % of the worst case"
        )
    else:
        lines.append("de-escalation hook: none, so no time is reserved for one")
    lines += [_gate(config.cluster, ms["ticket"]), _watchdog(config.cluster, timing)]
    if config.cluster.fence is not None:
        lines.append(_fencing(config))
    lines += [_check(name, check) for name, check in config.check.items()]
    return [f"timing {kind}, scheduling {config.cluster.scheduling}", *lines]


def tolerated_silence(timing: Timing) -> str:
    """Format how long a coordinator keeps its lease, at least, without replies from a quorum."""
    ms = in_ms(timing)
    return f"{(ms['soft'] - ms['beacon'] - ms['rtt_max']) / 1000:.2f} s"


def summary(config: Config) -> str:
    """Return the worst-case failover time as one short sentence."""
    times = failover_ms(config)
    if times is None:
        return "after a silent failure, the standby waits for an operator"
    fencing = " plus fencing" if config.cluster.fence is not None else ""
    outcome = "another node leads" if config.postgresql and not config.vip else "the VIP is back"
    more = fencing + _routing(config)
    return f"after a silent failure, {outcome} in {format_seconds(times[2])} at worst{more}"


def _routing(config: Config) -> str:
    """Return the words to append to a failover time if a VIP is on `lo`; otherwise "".

    Clients reach such a VIP only once the routers have dropped the former holder's route.
    """
    is_routed = any(vip.interface == "lo" for vip in config.vip.values())
    return " plus route convergence" if is_routed else ""


def format_seconds(ms: int) -> str:
    return f"{(ms + 5) // 10 / 100:.2f} s"


def failover_ms(config: Config) -> tuple[int, int, int] | None:
    """Return the best, median and worst outage without fencing; None if it needs an operator."""
    mode = active_mode(config.cluster, config.nodes)
    if mode == "manual":
        return None
    timing = timing_of(config.cluster, config.hooks, config.timing)
    ms = in_ms(timing)
    # The gateway test begins when a beacon is overdue by half an interval, and ends with an answer.
    test_ms = 3 * ms["beacon"] // 2 + ms["rtt_max"] if mode == "gateway" else 0
    best, median, worst = (value + test_ms for value in outage_ms(timing))
    return best, median, worst


def _silent_death(config: Config, promise_ms: int) -> str:
    times = failover_ms(config)
    if times is None:
        seconds = (ABSENCE_MAX_NS // MS + promise_ms) / 1000
        return f"the standby waits for `quorumdog form --without NODE`, which takes {seconds:.0f} s"
    best, median, worst = map(format_seconds, times)
    fencing = ", plus the fencing" if active_mode(config.cluster, config.nodes) == "fence" else ""
    more = _routing(config) + fencing
    return f"the VIP is back after {best} at best, {median} typically, {worst} at worst{more}"


def _fencing(config: Config) -> str:
    delay_ms = plain_values(NodePlan, config.cluster)["fence_delay_ms"]
    return (
        f"fencing: after a silent death, add {delay_ms / 1000:.2f} s (fence_delay) and the run time"
        " of the agent; a node that returns within the delay is not fenced"
    )


def _gate(cluster: ClusterConfig, ticket_ms: int) -> str:
    if not counts_gate(cluster):
        return "kernel gate: none; a frozen machine may still answer for the VIP after `hard`"
    use = "required on every node" if cluster.gate == "nft" else "used if the kernel supports it"
    return f"kernel gate: {use}; each lease renewal must reach it within {ticket_ms / 1000:.2f} s"


def _watchdog(cluster: ClusterConfig, timing: Timing) -> str:
    fence = {
        "off": "",
        "watchdog": "; it also resets a node that cannot release the VIPs",
        "sysrq": "; sysrq resets a node that cannot release the VIPs",
    }[cluster.self_fence]
    if not cluster.watchdog_device:
        return f"hardware watchdog: none{fence}"
    seconds = watchdog_ms(cluster, timing) // 1000
    return (
        f"hardware watchdog: {cluster.watchdog_device} resets a coordinator that has stalled"
        f" for {seconds} s{fence}"
    )


def _check(name: str, check: CheckConfig) -> str:
    kind, by = check.failure_action()
    times = ", ".join(f"{probe.kind} {_detection_time(probe)}" for probe in check.probes)
    return f"check {name}: DOWN by {times}; then {kind}{f':-{by}' if by else ''}"


def _detection_time(probe: ProbeConfig) -> str:
    timing = probe.timing()
    if isinstance(probe.options, ProcessOptions) and timing.fails == 1:
        absent_for = probe.options.absent_for
        return f"after {format_ms(absent_for)}" if absent_for else "at once"
    again = max(retry_ms(probe), timing.timeout)
    worst = timing.every + timing.fails * again
    if isinstance(probe.options, LogGrowthOptions):
        worst += probe.options.within
    return f"within {worst / 1000:g} s"

"""Operates the second links: listens on the second address, probes both links, raises the alarm.

Two nodes have a second link if both have a `second_address` of the same family. Election datagrams
travel over both links, so the loss of one delays no lease renewal. The TLS connection uses one
link. If that fails, the node with the lower name opens a connection over the other, which replaces
the first without a disconnection. It stays there after the repair, so a flapping link disturbs
nothing. Without a second link, nothing here runs.

A link counts as faulty only while the peer is heard over the other one. A peer that is off is
reported as unreachable instead, and an earlier fault of one of its links stays until it is back.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from typing import Final

from watchdog.conditions import alarm_texts
from watchdog.conditions.alarms import AlarmName
from watchdog.conditions.model import Report
from watchdog.conditions.text import Text
from watchdog.core.events import AlarmReported
from watchdog.plan.model import Plan
from watchdog.shell.inbox import Inbox
from watchdog.shell.transport import sockets
from watchdog.shell.transport.datagram_paths import FIRST_LINK, SECOND_LINK, DatagramPaths
from watchdog.shell.transport.datagrams import Datagrams
from watchdog.shell.transport.link import PeerLink
from watchdog.shell.transport.peers import Peers
from watchdog.shell.transport.sockets import ListenError, covers
from watchdog.status.reply import LinkStatus
from watchdog.timing.instant import MS, SECOND

NOT_HEARD: Final = "the node is not reachable"
NAMED_MAX: Final = 3


class LinkAlarm:
    """Reports the links that have been faulty for `delay_ns`. Times are BOOTTIME in ns."""

    def __init__(self, node: str, delay_ns: int) -> None:
        self._node = node
        self._delay_ns = delay_ns
        self._since_ns: dict[tuple[str, str], int] = {}
        self._faults: dict[tuple[str, str], Text | str] = {}

    def update(self, down: Mapping[tuple[str, str], Text | str], now_ns: int) -> Report | None:
        """Take the problem of each link that is down, by peer and address. Return the alarm."""
        self._since_ns = {
            key: self._since_ns.get(key, now_ns) for key, why in down.items() if why != NOT_HEARD
        }
        self._faults = {key: why for key, why in self._faults.items() if key in down} | {
            key: down[key]
            for key, since_ns in self._since_ns.items()
            if now_ns - since_ns >= self._delay_ns
        }
        if not self._faults:
            return None
        named = self._report(lambda why: why.naming(self._node) if isinstance(why, Text) else why)
        return self._report(str)._replace(occurrence=named.occurrence)

    def _report(self, worded: Callable[[Text | str], str]) -> Report:
        texts = [
            f"the link to {peer} at {address} is down: {worded(why)}"
            for (peer, address), why in sorted(self._faults.items())
        ]
        more = [f"and {len(texts) - NAMED_MAX} more"] if len(texts) > NAMED_MAX else []
        return alarm_texts.PEER_LINK_DOWN.report(detail="; ".join([*texts[:NAMED_MAX], *more]))


ALARM_DELAY_MIN_NS: Final = 2 * SECOND
RETRY_S: Final = 1.0
TRIAL_NS: Final = 10 * SECOND
"""Interval between TCP connections that test the idle link, because probes test only UDP."""
NO_PROBES: Final = "it answers no probe (UDP); does it have the same second addresses?"


class RedundantLinks:
    """Monitors both links to each peer that has two, and moves its connection off a failed one."""

    def __init__(
        self,
        plan: Plan,
        peers: Peers,
        datagrams: Datagrams,
        paths: DatagramPaths,
        inbox: Inbox,
        now_ns: Callable[[], int],
    ) -> None:
        self._plan = plan
        self._peers = peers
        self._datagrams = datagrams
        self._paths = paths
        self._inbox = inbox
        self._now_ns = now_ns
        self.address = ""
        """This node's second address, or "" if no peer shares a second link with it."""
        self.local_problem: Callable[[str], str] = lambda _: ""
        """Returns why an address of this machine is unusable, such as a lost carrier, or ""."""
        self.has_fault = asyncio.Event()
        """Set while the alarm PEER_LINK_DOWN is raised."""
        self.is_suspended = False
        """While this is set, `apply_plan` acts as if there were no second addresses."""
        self._links: dict[PeerLink, str] = {}
        self._changed = asyncio.Event()
        self._workers: list[asyncio.Task[None]] = []
        self._must_move: dict[str, asyncio.Event] = {}
        self._round = 0
        """The number of the latest link probes. It is part of their nonce, so it is never reset."""
        self._listen_error: Text | str = ""
        self._tcp_errors: dict[str, dict[int, str]] = {}
        self._alarm = LinkAlarm(plan.node.name, max(ALARM_DELAY_MIN_NS, 2 * plan.timing.reach_ns))
        self._raised: Report | None = None
        datagrams.on_probe = self._probe_arrived

    def apply_plan(self, plan: Plan) -> None:
        """Use the second addresses of `plan`. Call it after `Peers` has the plan's members."""
        seconds = {} if self.is_suspended else plan.node.second_links
        address = plan.node.second_address if seconds else ""
        self._peers.use_second_addresses(address, seconds)
        self._paths.use_second_addresses(seconds)
        links = {link: link.second_address for link in self._peers.links() if link.second_address}
        if (address, links) != (self.address, self._links):
            self.address, self._links = address, links
            for worker in self._workers:  # now, so that none resumes with a former link
                worker.cancel()
            self._changed.set()

    async def run(self) -> None:
        while True:
            self._changed.clear()
            self._must_move = {link.name: asyncio.Event() for link in self._links}
            self._tcp_errors, self._listen_error = {}, ""
            self._update_alarm()
            async with asyncio.TaskGroup() as tasks:
                jobs = [self._listen(), self._send_probes()] if self._links else []
                jobs += [self._keep_testing_tcp(link) for link in self._links]
                jobs += [self._keep_moving(link) for link in self._links if link.us < link.name]
                self._workers = [tasks.create_task(job, name="second link") for job in jobs]
                await self._changed.wait()

    def status(self) -> dict[str, list[LinkStatus]]:
        """Return the state of both links to each peer that has two."""
        return {
            link.name: [self._status(link, FIRST_LINK), self._status(link, SECOND_LINK)]
            for link in self._links
        }

    def only_over_second(self) -> list[str]:
        """Return the peers that are reached over the second link alone."""
        return [name for name, (one, two) in self.status().items() if two["up"] and not one["up"]]

    def lacks_all(self, peers: Collection[str]) -> bool:
        """Return True if some of `peers` are still members, and none of them is connected."""
        links = [link for link in self._peers.links() if link.name in peers]
        return bool(links) and not any(link.current for link in links)

    def _status(self, link: PeerLink, index: int) -> LinkStatus:
        problem = str(self._diagnosis(link, index))
        address, is_used = link.addresses[index], link.in_use == index
        return LinkStatus(address=address, up=not problem, connected=is_used, problem=problem)

    def _diagnosis(self, link: PeerLink, index: int) -> Text | str:
        """Return why a link is down, preferably a cause on this machine; "" if it is up."""
        problem = self._problem(link, index)
        if problem and problem != NOT_HEARD:
            source = self._peers.route(link, index).source
            listen_error = self._listen_error if index == SECOND_LINK else ""
            problem = listen_error or self.local_problem(source) or problem
        return problem

    def _problem(self, link: PeerLink, index: int) -> Text | str:
        health = self._paths.to(link.name).health
        if health.is_answered(self._now_ns()):
            tcp_error = self._tcp_errors.get(link.name, {}).get(index, "")
            return health.problem(index) or ("" if link.in_use == index else tcp_error)
        silent_ms = self._paths.silent_ms(link.name)
        is_heard = silent_ms is not None and silent_ms * MS < self._plan.timing.reach_ns
        if link.current is None or not is_heard:
            return NOT_HEARD
        return "" if link.in_use == index else NO_PROBES

    def _update_alarm(self) -> None:
        down = {
            (link.name, link.addresses[index]): why
            for link in self._links
            for index in (FIRST_LINK, SECOND_LINK)
            if (why := self._diagnosis(link, index))
        }
        alarm = self._alarm.update(down, self._now_ns())
        alarm = alarm_texts.SECOND_LINK_SUSPENDED.report() if self.is_suspended else alarm
        if alarm != self._raised:
            self._raised = alarm
            (self.has_fault.set if alarm else self.has_fault.clear)()
            self._inbox.put_local(AlarmReported.of(AlarmName.PEER_LINK_DOWN, alarm))

    async def _listen(self) -> None:
        """Listen at this node's second address. If binding fails, report that and keep trying."""
        self._datagrams.is_second_covered = covers(self._plan.node.listen, self.address)
        while not self._datagrams.is_second_covered:
            listener = self._peers.listener_on(self.address)
            try:
                with self._datagrams.second_port(self.address):
                    listener.open()
                    self._listen_error = ""
                    await listener.run()
            except ListenError as error:
                self._listen_error = error.text
            finally:
                listener.close()
            await asyncio.sleep(RETRY_S)

    async def _send_probes(self) -> None:
        while True:
            self._round += 1
            for link in self._links:
                self._datagrams.send_probes(self._paths.to(link.name), self._round)
            self._update_alarm()
            await asyncio.sleep(self._plan.timing.beacon_ns / SECOND)

    def _probe_arrived(self, peer: str) -> None:
        if peer in self._must_move and self._paths.to(peer).health.has_problem:
            self._must_move[peer].set()

    async def _keep_moving(self, link: PeerLink) -> None:
        must_move = self._must_move[link.name]
        while True:
            await must_move.wait()
            must_move.clear()
            health, used = self._paths.to(link.name).health, link.in_use
            if used is None or not health.problem(used) or health.problem(1 - used):
                continue
            if not await self._peers.move(link, 1 - used):
                await asyncio.sleep(RETRY_S)

    async def _keep_testing_tcp(self, link: PeerLink) -> None:
        errors = self._tcp_errors[link.name] = {}
        due_ns = 0
        while True:
            await asyncio.sleep(RETRY_S)
            health, used, now_ns = self._paths.to(link.name).health, link.in_use, self._now_ns()
            if used is None or not health.works(1 - used, now_ns):
                errors.clear()
                due_ns = 0
            elif errors or now_ns >= due_ns:
                due_ns = now_ns + TRIAL_NS
                try:
                    sock, _ = await sockets.connect([self._peers.route(link, 1 - used)])
                except sockets.DialError as error:
                    errors[1 - used] = f"UDP gets through, but TCP does not ({error})"
                else:
                    sock.close()  # the peer does not log a connection on which nothing was sent
                    errors.clear()

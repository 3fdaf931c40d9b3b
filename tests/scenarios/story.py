"""The interpreter of the scenarios. One command per line, and comments after `#`.

`run_story(text)` runs the commands and returns what happened after each. If an expectation fails,
it raises `StoryError` with the line. Each command is a method `do_...` below, and its docstring is
the manual. The cluster, with its constant delays, is in `tests/scenarios/world.py`.
"""

import re
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from tests.scenarios.gate import Gate
from tests.scenarios.machine import Disk, Machine, Plan, mac_of
from tests.scenarios.world import World
from tests.simulation.earlier_version import downgrade
from tests.simulation.lifecheck import check_state
from tests.unit.watchdog.core.support import unchanged
from watchdog.child.packets import ASK_ECHO, ASK_NEIGHBOUR
from watchdog.child.resource_api import KEEPER
from watchdog.config.timing import timing_for
from watchdog.core import events as ev
from watchdog.core.maintenance import FOREVER_MS
from watchdog.core.members.membership import MemberChange
from watchdog.core.messages import MaintenanceEntry
from watchdog.core.settings import Member
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.actions import PromotionAnnounced, ServicesReady, VipsAllowed
from watchdog.status import external
from watchdog.status.reasons import ReasonCode
from watchdog.timing.instant import MS, SECOND

DURATION: Final = re.compile(r"(\d+(?:\.\d+)?)(ms|s)$")
SETTLE_NS: Final = 30 * SECOND
SETTLE_STEP_NS: Final = 10 * MS
SETTLE_FIRST_NS: Final = 100 * MS


class StoryError(AssertionError):
    """A command that is impossible, or an expectation that is not met."""


def duration_ns(word: str) -> int:
    """`200ms` or `2s`, in nanoseconds."""
    match = DURATION.fullmatch(word)
    if match is None:
        raise StoryError(f"{word} is no duration such as 200ms or 2s")
    return round(float(match[1]) * (SECOND if match[2] == "s" else MS))


class Story:
    """One scenario while it runs."""

    def __init__(self) -> None:
        self.world = World(timing_for("default", hook=False))
        self._members: tuple[Member, ...] = ()
        self._rid = 0
        self._term = 0

    def tell(self, line: str) -> None:
        """Run the command in one line."""
        command, *words = line.split()
        do: Callable[..., None] | None = getattr(self, "do_" + command.replace("-", "_"), None)
        if do is None:
            raise StoryError(f"no command {command}")
        do(*words)

    def machine(self, name: str) -> Machine:
        """The machine with this name."""
        if name not in self.world.machines:
            raise StoryError(f"no machine {name}")
        return self.world.machines[name]

    def expect(self, fact: bool, what: str) -> None:
        """Fail the scenario if `fact` is false."""
        if not fact:
            states = {n: _state(m) for n, m in self.world.machines.items()}
            raise StoryError(f"expected {what}; it is {states}")

    # --- the cluster and its configuration

    def do_profile(self, name: str) -> None:
        """`profile fast`: use another row of the timing table. It comes before `nodes`."""
        self.world.timing = timing_for(name, hook=False)

    def do_nodes(self, *names: str) -> None:
        """`nodes 3` or `nodes a b w`: define the machines, all in one file. None is started."""
        chosen = "abcdefghi"[: int(names[0])] if names[0].isdigit() else names
        for name in chosen:
            self.world.machines[name] = Machine(name, self.world, Plan(()))
        self._file(
            tuple(Member(n, 1, 0, False, i, f"10.0.0.{i + 1}") for i, n in enumerate(chosen))
        )

    def _file(self, members: tuple[Member, ...]) -> None:
        self._members = members
        for machine in self.world.machines.values():
            machine.plan = replace(machine.plan, members=members)

    def _change(self, name: str, **fields: Any) -> None:
        self._file(tuple(replace(m, **fields) if m.name == name else m for m in self._members))

    def do_witness(self, name: str) -> None:
        """`witness w`: this node votes and never leads."""
        self._change(name, witness=True)

    def do_priority(self, name: str, value: str) -> None:
        """`priority c 5`: nodes with a lower priority come after it."""
        self._change(name, priority=int(value))

    def do_reload(self, failback_delay: str = "") -> None:
        """`reload`: running nodes take the priorities of the file. `reload 2s`: with failback."""
        for machine in self.world.machines.values():
            if machine.node is not None:
                event = replace(
                    unchanged(machine.node._parts.ctx.settings),
                    priorities=tuple((m.name, m.priority) for m in machine.plan.members),
                    failback=bool(failback_delay),
                    failback_delay_ns=duration_ns(failback_delay or "60s"),
                )
                machine.post(event)

    def do_tie_breaker(self, name: str) -> None:
        """`tie-breaker a`: double every weight, and add one to that of this node."""
        doubled = (replace(m, weight=2 * m.weight + (m.name == name)) for m in self._members)
        self._file(tuple(doubled))

    def do_two_node(self, mode: str, *names: str) -> None:
        """`two-node manual`, `two-node off b`: set the mode in all files or these, and reload."""
        for name in names or tuple(self.world.machines):
            machine = self.machine(name)
            machine.plan = replace(machine.plan, two_node="" if mode == "off" else mode)
            if machine.node is not None:
                event = unchanged(machine.node._parts.ctx.settings)
                machine.post(replace(event, two_node=machine.plan.two_node))

    def do_expect_deciding(self, *names: str) -> None:
        """`expect-deciding a`, `expect-deciding`: exactly this node has the deciding vote."""
        nodes = {name: m.node for name, m in self.world.machines.items() if m.node is not None}
        holders = tuple(name for name, node in nodes.items() if node._parts.deciding_vote.is_held)
        self.expect(holders == names, f"the deciding vote on {names}, not on {holders}")

    def do_expect_declared_off(self, at: str, *names: str) -> None:
        """`expect-declared-off a b`: the resource managers of a are told that only b is off."""
        node = self.machine(at).node
        found = node and node.election_view().declared_off
        self.expect(found == names, f"{names} declared off on {at}, not {found}")

    def do_expect_split(self, *names: str) -> None:
        """`expect-split a`: exactly this node knows that it has led beside its successor."""
        nodes = {name: m.node for name, m in self.world.machines.items() if m.node is not None}
        found = tuple(name for name, node in nodes.items() if node._vote_removal.split_epoch)
        self.expect(found == names, f"a split brain known on {names}, not on {found}")

    def do_fence_device(self, how: str) -> None:
        """`fence-device works|fails|reboots|hangs`: what every agent does from now on."""
        for machine in self.world.machines.values():
            machine.fence_device.behaviour = how

    def do_replicated_data(self) -> None:
        """`replicated-data`: the nodes manage PostgreSQL or a promotable service."""
        for machine in self.world.machines.values():
            machine.plan = replace(machine.plan, has_replicated_data=True)

    def do_takeover_status(self, name: str) -> None:
        """`takeover-status b`: print what its takeover is waiting for."""
        self.world.say(name, f"waiting: {self.machine(name).node.status()['takeover_waiting']}")

    def do_vip(self) -> None:
        """`vip`: the nodes have a VIP, and probe it before they take it."""
        for machine in self.world.machines.values():
            machine.plan = replace(machine.plan, has_vip=True)

    def do_workloads(self) -> None:
        """`workloads`: a coordinator has services to stop. `worked` reports that they have."""
        for machine in self.world.machines.values():
            machine.plan = replace(machine.plan, has_workloads=True)

    def do_records(self, name: str, content: str) -> None:
        """`records b holder`, `records b clear`: whether its fencing records list another node."""
        self.machine(name).post(ev.ServicesReported(has_other_holder=content == "holder"))

    def do_edit(self, name: str, *members: str) -> None:
        """`edit a a b c d`: change the members in the file of one machine, for its next start."""
        known = {m.name: m for m in self._members}
        listed = tuple(replace(known[m], order=i) for i, m in enumerate(members))
        machine = self.machine(name)
        machine.plan = replace(machine.plan, members=listed)

    def do_spare(self, *names: str) -> None:
        """`spare d e`: only the files of these machines have them."""
        first = [name for name in self.world.machines if name not in names]
        for name in first:
            self.do_edit(name, *first)

    def do_address(self, name: str, address: str) -> None:
        """`address c 10.0.0.24`: later `edit` and `members` mean the machine at this address."""
        moved = (replace(m, address=address) if m.name == name else m for m in self._members)
        self._members = tuple(moved)

    def do_members(self, at: str, *names: str) -> None:
        """`members b a b d`: an operator commands at b that a, b and d are the members."""
        asked, entries = self.machine(at), tuple(m.entry for m in self._members if m.name in names)
        change = MemberChange(asked.node.membership.entries, entries)
        self._rid += 1
        asked.post(
            ev.CommandReceived(self._rid, ev.Command.CHANGE_MEMBERS, reason="root", change=change)
        )

    def do_expect_voters(self, at: str, *names: str) -> None:
        """`expect-voters b a b d`: at b no change is under way, and a, b and d have a vote."""
        membership = self.machine(at).node.membership
        voters = tuple(s.name for s in membership.entries if s.weight and not s.joining)
        self.expect(voters == names and not membership.before, f"other voters than {membership}")

    def do_accept(self, name: str) -> None:
        """`accept a`: its next start has --accept-membership."""
        machine = self.machine(name)
        machine.plan = replace(machine.plan, accept=True)

    def do_show(self, *kinds: str) -> None:
        """`show Beacon Grant`: print these messages too from now on."""
        self.world.shown |= set(kinds)

    def do_hide(self, *kinds: str) -> None:
        """`hide Beacon`: do not print them any more."""
        self.world.shown -= set(kinds)

    # --- machines

    def do_start(self, *names: str) -> None:
        """`start` or `start b c`: switch on all machines, or these."""
        for name in names or tuple(self.world.machines):
            self.machine(name).power_on()

    def do_crash(self, name: str) -> None:
        """`crash b`: switch the machine off. Its peers get no message."""
        self.machine(name).power_off()

    def do_kill(self, name: str) -> None:
        """`kill b`: SIGKILL its node process. Its guardian goes on."""
        self.machine(name).node_gone(-9)

    def do_stop(self, name: str) -> None:
        """`stop a`: stop the service with SIGTERM."""
        machine = self.machine(name)
        if machine.guardian is not None:
            machine.to_guardian(act.StopRequested())

    def do_stop_for_restart(self, name: str) -> None:
        """`stop-for-restart a`: the first half of `systemctl restart`."""
        self.machine(name).to_guardian(act.StopRequested(is_restart=True))

    def do_wipe(self, name: str) -> None:
        """`wipe b`: replace its disk with an empty one."""
        self.machine(name).disk = Disk()

    def do_damage(self, name: str) -> None:
        """`damage b`: damage the other slot of its state file, which may have been the newer."""
        disk = self.machine(name).disk
        disk.damaged = disk.record

    def do_rollback(self, name: str) -> None:
        """`rollback b`: put back the record before the last one."""
        disk = self.machine(name).disk
        disk.record = disk.older

    def do_disk(self, name: str, how: str) -> None:
        """`disk a 300ms`: writes take this long. `disk a fails`: every write fails from now on."""
        disk = self.machine(name).disk
        disk.fails = how == "fails"
        if not disk.fails:
            disk.delay_ns = duration_ns(how)

    def do_ledger_fails(self, name: str) -> None:
        """`ledger-fails a`: every write of its guardian fails from now on."""
        self.machine(name).disk.ledger_fails = True

    def do_add_vip(self, name: str) -> None:
        """`add-vip a`: its guardian gets a plan with one more VIP."""
        machine = self.machine(name)
        assert machine.guardian is not None, f"{name} does not run"
        machine.to_guardian(act.PlanChangeRequested(machine.guardian._policy, added="a VIP"))

    def do_add_services(self, name: str, ending: str) -> None:
        """`add-services a 60ms`: its guardian gets a plan with the first service."""
        machine = self.machine(name)
        machine.services_ns = duration_ns(ending)
        policy = replace(machine.guardian._policy, has_services=True)
        machine.to_guardian(act.PlanChangeRequested(policy))

    def do_freeze_guardian(self, name: str) -> None:
        """`freeze-guardian a`: stop its guardian. The kernel's gate closes at soft by itself."""
        machine = self.machine(name)
        machine.is_silent = True
        if machine.gate is None:
            machine.later(self.world.timing.soft_ns, machine.gate_closes)

    def do_freeze_node(self, name: str) -> None:
        """`freeze-node a`: stop its node process. Events during this time are lost."""
        self.machine(name).is_frozen = True

    def do_wake(self, name: str, late_ms: str, stolen_ms: str) -> None:
        """`wake a 1200 900`: stopped processes run again, 1200 ms late, 900 of them stolen."""
        self.machine(name).wakes(int(late_ms), int(stolen_ms))

    def do_pause_vm(self, name: str) -> None:
        """`pause-vm a`: its hypervisor stops the machine together with its clocks."""
        self.machine(name).pause()

    def do_resume_vm(self, name: str) -> None:
        """`resume-vm a`: it continues where it stopped, even beside another holder of the VIP."""
        allowed, self.world.may_overlap = self.world.may_overlap, True
        self.machine(name).resume()
        self.world.may_overlap = allowed

    def do_gate(self) -> None:
        """`gate`: every node has a gate in its kernel, with tickets."""
        for machine in self.world.machines.values():
            machine.gate = Gate(machine)

    def do_database(self, ending: str) -> None:
        """`database 60ms`: every node has a database server. To end it takes this long."""
        for machine in self.world.machines.values():
            machine.server_ns = duration_ns(ending)

    def do_services(self, ending: str) -> None:
        """`services 60ms`: every node has services. To end them takes this long."""
        for machine in self.world.machines.values():
            machine.services_ns = duration_ns(ending)

    def do_services_ready(self, name: str) -> None:
        """`services-ready a`: its service runner asks for the VIPs."""
        machine = self.machine(name)
        assert machine.guardian is not None
        machine.to_guardian(ServicesReady(machine.guardian.last_epoch))

    def do_promotion_begins(self, name: str) -> None:
        """`promotion-begins a`: its keeper asks the guardian to hold the VIPs back."""
        machine = self.machine(name)
        machine.to_guardian(PromotionAnnounced(machine.guardian.last_epoch))

    def do_promotion_confirmed(self, name: str) -> None:
        """`promotion-confirmed a`: its keeper asks for the VIPs."""
        machine = self.machine(name)
        machine.to_guardian(VipsAllowed(machine.guardian.last_epoch))

    def do_guardian_says_off(self, name: str, number: str) -> None:
        """`guardian-says-off a 0`: an OFF with this number arrives from its guardian."""
        machine = self.machine(name)
        machine.guardian_went_off(int(number))

    def do_verdict(self, by: str, about: str, verdict: str) -> None:
        """`verdict b a dead`: the lifecheck of b reports this about a."""
        said = ev.LifecheckReported(about, ev.Verdict(verdict), "story")
        self.machine(by).post(said)

    def do_others_call(self, about: str, verdict: str) -> None:
        """`others-call a dead`: the lifechecks of all other running nodes report this."""
        for name, machine in self.world.machines.items():
            if name != about and machine.node is not None:
                self.do_verdict(name, about, verdict)

    def do_earlier_version(self, *names: str) -> None:
        """`earlier-version a b`: these node processes treat verdicts as version 0.4.0 does."""
        for name in names:
            node = self.machine(name).node
            assert node is not None
            downgrade(node)

    def do_check(self, name: str, *words: str) -> None:
        """`check a unknown|up|down [ON_FAIL [WHEN]]`: the state of the check that a publishes."""
        self.machine(name).post(check_state(*words))

    def do_veto(self, name: str, reason: str = "") -> None:
        """`veto a no-gateway`: a check of a wants another node to lead. `veto a`: no longer."""
        self.machine(name).post(ev.StandingReported(ev.LIFECHECK, 0, reason))

    def do_service(self, place: str = "") -> None:
        """`service b`: the service that the VIP follows runs on b. `service`: it runs nowhere."""
        for name, machine in self.world.machines.items():
            why = "" if name == place else "db: status 503"
            machine.post(ev.StandingReported(ev.LIFECHECK, 0, "", elsewhere=why))

    def do_older_data(self, name: str) -> None:
        """`older-data a`: the service runner of a finds that a peer should be promoted instead."""
        why, code = "service db has more recent data elsewhere", ReasonCode.SERVICE_DATA
        self.machine(name).post(ev.StandingReported(KEEPER, 0, "", elsewhere=why, code=code))

    def do_stays(self, name: str) -> None:
        """`stays a`: the service runner of a withdraws `older-data`."""
        self.machine(name).post(ev.StandingReported(KEEPER, 0, "", elsewhere=""))

    def do_work(self, place: str) -> None:
        """`work a`: work on a must end in order before a hands over. The others wait for it."""
        for name, machine in self.world.machines.items():
            is_here = name == place
            why = "" if is_here else f"it follows {place}"
            machine.post(ev.StandingReported(KEEPER, 0, "", elsewhere=why))
            machine.post(ev.PreparationReported(is_needed=is_here, can_succeed=not is_here))

    def do_serve(self, name: str) -> None:
        """`serve a`: like `work a`, but the other nodes stay eligible."""
        self.machine(name).post(ev.PreparationReported(is_needed=True))

    def do_runner(self) -> None:
        """`runner`: the resource manager of every node is a service runner."""
        for machine in self.world.machines.values():
            machine.plan = replace(machine.plan, has_runner=True)

    def do_killable(self, name: str) -> None:
        """`killable a`: like `serve a`, but a kill of the workload would lose no data."""
        self.machine(name).post(ev.PreparationReported(is_needed=True, is_killable=True))

    def do_expect_payload(self, name: str, peer: str, *words: str) -> None:
        """`expect-payload b a hung`: the resource manager of b gets this as the state of a."""
        found = {x.node: x.payload for x in self.machine(name).node.election_view().others}[peer]
        self.expect(found == " ".join(words), f"the payload {words}, not {found!r}")

    def do_worked(self, name: str, successor: str = "", failure: str = "") -> None:
        """`worked a b`: the work on a has ended, and b can follow. `worked a b slow`: it could not.

        `worked a`: it has ended for no other node.
        """
        if successor and not failure:
            free = ev.StandingReported(KEEPER, 0, "", elsewhere="")
            self.machine(successor).post(free)
        node = self.machine(name).node
        assert node is not None, f"{name} does not run"
        done = node.election_view().preparation
        said = ev.PreparationReported(
            is_needed=True, done=done, successor="" if failure else successor, failure=failure
        )
        self.machine(name).post(said)

    def do_worked_for(self, name: str, number: str) -> None:
        """`worked-for a 1`: a late report that the work on a has ended for its first handover."""
        self.machine(name).post(ev.PreparationReported(is_needed=True, done=int(number)))

    def do_handicap(self, name: str, by: str) -> None:
        """`handicap a 20`: failing checks lower the priority of a by this much."""
        self.machine(name).post(ev.StandingReported(ev.LIFECHECK, int(by), ""))

    def do_service_dies(self, name: str) -> None:
        """`service-dies a`: the service that its escalation hook started has ended."""
        machine = self.machine(name)
        assert machine.node is not None, f"{name} does not run"
        epoch = max(1, int(machine.node.status()["epoch"]))
        said = ev.LifecheckReported(name, ev.Verdict.DEAD, "service", ev.LIFECHECK, epoch)
        machine.post(said)

    def do_lifecheck_lost(self, name: str) -> None:
        """`lifecheck-lost a`: its lifecheck process has ended, and its verdicts with it."""
        self.machine(name).post(ev.LifecheckLost(ev.LIFECHECK, "story"))

    def do_uplink(self, name: str, up: str) -> None:
        """`uplink a down`: the kernel reports that the carrier is lost."""
        self.machine(name).post(ev.UplinkChanged(up == "up", f"carrier {up}"))

    def do_vip_link(self, name: str, how: str) -> None:
        """`vip-link a down|missing|up`: the state of the VIP's interface on this machine."""
        why = {"down": "eth1 has no carrier", "missing": "eth1 does not exist", "up": ""}[how]
        self.machine(name).post(ev.VipLinksChanged(int(how != "up"), how == "missing", why))

    def do_route(self, name: str, how: str) -> None:
        """`route a fails|works`: whether this machine can add a route of the VIP."""
        self.machine(name).route_error = {"fails": "eth1 is down", "works": ""}[how]

    def do_provider(self, name: str, *words: str) -> None:
        """`provider a here|elsewhere|unknown [fails]`: what a knows about an external address."""
        is_here = words[0] == "here"
        row = external.AddressRow(
            location=words[0],
            failure="unknown" if "fails" in words else "",
            has_arrived=is_here,
            holder=external.Holder(1, name if is_here else ""),
        )
        self.machine(name).post(ev.FactReported(external.TOPIC, external.encode({"web": row})))

    def do_api(self, how: str) -> None:
        """`api up|down`: the result of a provider call that a node process asks for."""
        for machine in self.world.machines.values():
            machine.is_api_up = how == "up"

    def do_stranded(self, name: str) -> None:
        """`stranded a`: it could not hand over through its second link, and will give that up."""
        self.machine(name).post(ev.Stranded())

    def do_stranger(self, name: str, how: str = "") -> None:
        """`stranger printer`: it has the VIP by mistake. `stranger printer gone`: no longer.

        `stranger printer second`: it has a second VIP instead.
        """
        if how == "second":
            self.world.layer2.on_second_vip[name] = mac_of(name) + bytes(16)
        if how == "gone":
            self.world.strangers.remove(name)
        else:
            self.world.strangers.append(name)

    def do_switchover(self, target: str, at: str = "") -> None:
        """`switchover c` or `switchover c b`: an operator orders it at the coordinator, or at b."""
        asked = self.machine(at or next(iter(self.world.vip_holders())))
        self._rid += 1
        asked.post(ev.CommandReceived(self._rid, ev.Command.SWITCHOVER, target, "story"))

    def do_unfit(self, at: str, *names: str) -> None:
        """`unfit a b c`: the status of a predicts that b and c could not serve."""
        self.machine(at).post(ev.SuccessorsAssessed(tuple((x, f"{x} lacks a VIP") for x in names)))

    def _plan(self, kind: str, node: str | None, how_long: str, at: str) -> None:
        """An operator commands maintenance at the holder of the VIP, or at `at`."""
        asked = self.machine(at or next(iter(self.world.vip_holders())))
        for_ms = {"forever": FOREVER_MS, "off": 0}.get(how_long)
        if for_ms is None:
            for_ms = duration_ns(how_long) // MS
        work = MaintenanceEntry(kind, node, asked.wall_ms, asked.name, for_ms, 0, "root", "story")
        self._rid += 1
        asked.post(ev.CommandReceived(self._rid, ev.Command.PLAN, node, "story", work=work))

    def do_drain(self, name: str, how_long: str, at: str = "") -> None:
        """`drain b 60s`, `drain b forever`, `drain b off`; `drain b 60s c` is typed at c."""
        self._plan("drain", name, how_long, at)

    def do_pause(self, how_long: str, at: str = "") -> None:
        """`pause 60s` or `pause off`: an operator pauses the whole cluster, or ends this."""
        self._plan("pause", None, how_long, at)

    def do_switchover_in(self, how_long: str, target: str, at: str = "") -> None:
        """`switchover-in 10s b`: an operator plans a switchover. `best`: to the best node."""
        self._plan("switchover", None if target == "best" else target, how_long, at)

    def do_command(self, action: str, service: str, at: str) -> None:
        """`command stop app a`, `command start app a`: the runner of a reports this command."""
        asked, for_ms = self.machine(at), FOREVER_MS if action == "stop" else 0
        command = MaintenanceEntry("stop", service, asked.wall_ms, "", for_ms, 0, "root", "story")
        asked.post(ev.ServiceCommandsReported((command,)))

    def do_expect_stopped(self, name: str, *services: str) -> None:
        """`expect-stopped b app`: by the store of b, exactly these services are stopped."""
        entries = self.machine(name).node._parts.maintenance.services
        self.expect([one.node for one in entries if one.for_ms] == [*services], f"{services}")

    def do_wall_clock(self, name: str, by: str) -> None:
        """`wall-clock b -3600s`: set the wall clock of a machine wrong."""
        sign = -1 if by.startswith("-") else 1
        self.machine(name).clock_off_ms = sign * duration_ns(by.lstrip("-")) // MS

    def do_form(self, name: str) -> None:
        """`form a`: an operator commands a to form without the missing nodes."""
        self._rid += 1
        self.machine(name).post(ev.CommandReceived(self._rid, ev.Command.FORM))

    def do_leave_out(self, name: str, *lost: str) -> None:
        """`leave-out a b c`: an operator tells a that b and c are off permanently.

        By then the kernel has closed the connections to machines without power or a link.
        """
        machine = self.machine(name)
        peers = {} if machine.node is None else machine.node._parts.roster.peers
        for other, peer in peers.items():
            is_silent = self.machine(other).node is None or (other, name) in self.world.cut
            if is_silent and peer.inc is not None:
                machine.post(ev.LinkClosed(other, peer.inc, "timed out"))
        self._rid += 1
        machine.post(ev.CommandReceived(self._rid, ev.Command.LEAVE_OUT, nodes=lost))

    def do_two_holders_expected(self) -> None:
        """`two-holders-expected`: an operator is about to declare a running coordinator off."""
        self.world.may_overlap = True

    # --- the network

    def do_partition(self, *words: str) -> None:
        """`partition a | b c`: no message passes between the sides. See `cut` for overlaps."""
        sides = [side.split() for side in " ".join(words).split("|")]
        for number, side in enumerate(sides):
            for other in sides[number + 1 :]:
                self.world.cut |= {(x, y) for x in side for y in other}
                self.world.cut |= {(y, x) for x in side for y in other}

    def do_cut(self, one: str, other: str) -> None:
        """`cut a b`: no message passes between these two. A third node may still reach both."""
        self.world.cut |= {(one, other), (other, one)}

    def do_isolate(self, name: str) -> None:
        """`isolate a`: it reaches neither a machine nor the gateway, but keeps its carrier."""
        self.do_partition(name, "|", *(other for other in self.world.machines if other != name))
        self.world.layer2.unplugged.add(name)

    def do_unplug(self, name: str) -> None:
        """`unplug a`: its frames are lost, but its messages pass over a second link."""
        self.world.layer2.unplugged.add(name)

    def do_plug(self, name: str) -> None:
        """`plug a`: its frames pass again. After `isolate`, its messages still do not."""
        self.world.layer2.unplugged.remove(name)

    def do_split_layer2(self) -> None:
        """`split-layer2`: two machines reach the gateway, but not each other. Both may hold."""
        self.do_cut(*self._running())
        self.world.layer2.is_split = self.world.may_overlap = True

    def do_join_layer2(self) -> None:
        """`join-layer2`: after `split-layer2`, frames pass again, but messages do not."""
        self.world.layer2.is_split = False

    def do_gateway(self, how: str) -> None:
        """`gateway up|down|no-echo|no-arp`: which requests the gateway answers."""
        kinds = {"up": {ASK_ECHO, ASK_NEIGHBOUR}, "no-echo": {ASK_NEIGHBOUR}, "no-arp": {ASK_ECHO}}
        self.world.layer2.answered = set() if how == "down" else kinds[how]

    def do_count_probes(self, duration: str) -> None:
        """`count-probes 10s`: let this much time pass, and print how many requests were sent."""
        self.world.layer2.sent.clear()
        self.do_tick(duration)
        for (name, kind), count in sorted(Counter(self.world.layer2.sent).items()):
            self.world.say(name, f"has sent {count} {kind} requests")

    def do_waits_for(self, name: str) -> None:
        """`waits-for b`: print what its takeover test is waiting for."""
        text = self.machine(name).node.status()["takeover_waiting"]
        self.world.say(name, f"waits: {text or 'no test'}")

    def do_heal(self, only: str = "") -> None:
        """`heal`: all messages and frames pass again. `heal messages`: layer 2 stays split."""
        self.world.cut.clear()
        self.world.dropped.clear()
        self.world.layer2.unplugged.clear()
        self.world.layer2.is_split &= only == "messages"
        self.world.reconnect()

    def do_deliver(self, edge: str, how: str, kind: str = "") -> None:
        """`deliver a->c drop|hold|late|pass [Grant]`: lose messages, hold them, or release them.

        `late` delivers the held ones and keeps a `drop`. `pass` ends it as well.
        """
        sender, peer = edge.split("->")
        key = (sender, peer, kind)
        if how == "drop":
            self.world.dropped.add(key)
        elif how == "hold":
            self.world.held.setdefault(key, [])
        elif how in {"late", "pass"}:
            self.world.let_go(*key)
            self.world.dropped -= {key} if how == "pass" else set()
        else:
            raise StoryError(f"deliver what: {how}")

    # --- time and expectations

    def do_tick(self, duration: str) -> None:
        """`tick 2s`: let this much time pass."""
        self.world.heap.run_until(self.world.heap.now_ns + duration_ns(duration))

    def do_settle(self) -> None:
        """`settle`: wait 100 ms, then until one node has the VIP and all it reaches follow it."""
        end = self.world.heap.now_ns + SETTLE_NS
        self.world.heap.run_until(self.world.heap.now_ns + SETTLE_FIRST_NS)
        while self.world.heap.now_ns < end:
            if self._is_settled():
                return
            self.world.heap.run_until(self.world.heap.now_ns + SETTLE_STEP_NS)
        self.expect(False, "one coordinator that all nodes follow")

    def _running(self) -> dict[str, Machine]:
        return {n: m for n, m in self.world.machines.items() if m.node is not None}

    def _is_settled(self) -> bool:
        holders = self.world.vip_holders()
        if len(holders) != 1:
            return False
        (leader,) = holders
        return all(
            _says(m) == (leader, "COORDINATOR" if n == leader else "STANDBY")
            for n, m in self._running().items()
            if (n, leader) not in self.world.cut
        )

    def do_expect_one_coordinator(self, name: str = "") -> None:
        """`expect-one-coordinator [a]`: exactly one node has the VIP and is COORDINATOR."""
        holders = self.world.vip_holders()
        self.expect(
            len(holders) == 1 and (not name or holders == {name}), f"one coordinator {name}"
        )
        leading = {n for n, m in self._running().items() if _state(m) == "COORDINATOR"}
        self.expect(leading == holders, "the holder of the VIP to be the only coordinator")
        term = max(m.node._parts.store.term for m in self._running().values() if m.node)
        self.expect(term >= self._term, "the term never to fall")
        self._term = term

    def do_expect_no_coordinator(self) -> None:
        """`expect-no-coordinator`: no node has the VIP."""
        self.expect(not self.world.vip_holders(), "no coordinator")

    def do_expect(self, name: str, state: str) -> None:
        """`expect b STANDBY`. The state is `off` for a machine without a node process."""
        self.expect(_state(self.machine(name)) == state, f"{name} {state}")

    def do_expect_alarm(self, name: str, alarm: str) -> None:
        """`expect-alarm a SPLIT_BRAIN`: this alarm is in the status of the node."""
        node = self.machine(name).node
        alarms = [] if node is None else [a for a, _ in node.status()["alarms"]]
        self.expect(alarm in alarms, f"the alarm {alarm} at {name} (there: {alarms})")

    def do_expect_epoch(self, name: str, relation: str) -> None:
        """`expect-epoch a same|higher`: compared with the last `expect-epoch` of the scenario."""
        node = self.machine(name).node
        assert node is not None
        epoch, last = int(node.status()["epoch"]), getattr(self, "_epoch", 0)
        fits = epoch == last if relation == "same" else epoch > last
        self.expect(fits, f"an epoch {relation} than {last}, it is {epoch}")
        self._epoch = epoch


def _state(machine: Machine) -> str:
    return "off" if machine.node is None else machine.node.state.value


def _says(machine: Machine) -> tuple[object, object]:
    node = machine.node
    assert node is not None
    status = node.status()
    return status["coordinator"], status["state"]


def run_story(text: str) -> str:
    """Run a scenario. Returns each command, followed by what it caused."""
    story, transcript = Story(), []
    for number, line in enumerate(text.splitlines(), 1):
        words = line.partition("#")[0].strip()
        transcript.append(f"> {line}" if line.strip() else ">")
        if words:
            try:
                story.tell(words)
            except AssertionError as error:
                said = "\n".join(story.world.said[-30:])
                raise StoryError(f"line {number}: {words}: {error}\n{said}") from error
        transcript += story.world.said
        story.world.said.clear()
    return "\n".join(transcript) + "\n"

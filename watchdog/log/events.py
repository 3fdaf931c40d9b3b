"""The catalogue of log events: the name, level and meaning of each.

A log's method for a level accepts only the events of that level, so mypy rejects a misspelled name
or a wrong level. Released names are a public interface.

Each comment is the meaning of the names below it, as docs/reference/log.md shows it. As comments,
the meanings take none of the guardian's locked memory. After a change, run
`python -m tests.conventions.log_reference`.
"""

from typing import Literal

AlarmEvent = Literal[
    # A bug in the guardian or sentinel; the daemon exits. Report it.
    "abandoned",
    "sentinel_failed",
    # [A cache](../internals/election.md#answers-from-a-cache-or-a-proxy) answers for a VIP like a
    # host, and would block a failover until its entry expires. Disable ARP suppression for the VIP.
    # Except in `fence` and `gateway` mode, `on_conflict = "takeover"` also helps.
    "arp_cache",
    # The VIPs are gone, but the hook failed. Stop what it should have stopped.
    "de_escalation_failed",
    # [Another program](../operations.md#the-kernel-gate-and-your-firewall) deleted the gate, which
    # interrupts VIP traffic. If recreating it fails, the VIPs are released after `soft`.
    "gate_was_gone",
    "gate_failed",
    # The history process failed, and is restarted. This alarm is only logged.
    "history_interrupted",
    # A [repeated](../hooks.md#when-a-vip-was-removed) escalation hook failed; the node remains
    # coordinator.
    "hook_not_repeated",
    # The epoch cannot be saved, or a VIP cannot be added, so the node does not take the VIPs.
    "ledger_failed",
    "vip_failed",
    # The daemon, the node process, or lifecheck or web (`helper`) cannot start. A helper is retried
    # every minute.
    "not_started",
    "node_not_started",
    "helper_refused",
    # The guardian (retrying every 50 ms) or the sentinel cannot remove a VIP or process.
    # `leftover`: a VIP of an earlier run.
    "off_failed",
    "sentinel_resisted",
    "leftover",
    # This machine [is being reset](../operations.md#self-fence). Find the cause before it leads
    # again.
    "self_fence",
    # The guardian was killed or stalled, so the sentinel released everything. Check the kernel log
    # and the load.
    "sentinel_acted",
    # A [route of a VIP](configuration.md#routes) cannot be added on this node. The coordinator
    # keeps the VIPs and retries every second. The text has the cause.
    "route_failed",
    # The sentinel hung or was killed, or the hardware watchdog failed. The guardian releases the
    # VIPs and exits.
    "sentinel_lost",
    "watchdog_failed",
    # Another machine announces a VIP, so this node announces it again. Remove it there.
    "vip_claimed",
    # A VIP's interface lacks IPv6 (disabled, or an MTU below 1280) or has joined a bridge or bond.
    # A node that can serve all VIPs takes over. Enable IPv6, or configure the bridge as the
    # interface.
    "vip_left_out",
    # A VIP was removed from the coordinator or added to a standby; this was undone. Check
    # NetworkManager, netplan and scripts.
    "vip_was_gone",
    "vip_was_left",
]

ErrorEvent = Literal[
    # an [alarm of the node](#alarms-of-the-node) was raised: `name`, `text`
    "alarm",
    # the node process or the web process cannot run as configured
    "cannot_start",
    "web_cannot_start",
    # a bug in the probes, the drill or the readiness rules. The node keeps running, and `status`
    # reports `internal_error`
    "status_crashed",
    # a bug. A crashed process logs its traceback and restarts
    "crashed",
    "web_crashed",
    "web_fault",
    # the guardian closed its socket, so this process exits
    "guardian_gone",
    # a check's test cannot be killed, and counts as failed until it exits
    "probe_stuck",
    # PostgreSQL's primary record cannot be written, so no VIP is added
    "line_not_stored",
    # `guardian.services` in `data_dir`, the runner's
    # [copy below `/run`](../internals/services.md#fencing), or the
    # [stamp](../replication.md#lost-or-replaced-data) of a service, is damaged or cannot be
    # written. Or that state file or the message to the peers has no room for the records of stray
    # instances
    "services_not_stored",
    # a replica was promoted although it lacks some writes; with semi-synchronous MariaDB, they may
    # never have been acknowledged
    "service_writes_lost",
    # see `SERVICE_STOP_FAILED` and `FENCE_FAILED`; the action is retried
    "service_stop_failed",
    "fence_failed",
    "unfence_failed",
]

_DaemonWarning = Literal[
    # the process [ran late](../runbook.md#the-vip-moved) by `late_ms`, over half its margin.
    # `stolen_ms` is the worst CPU's recent steal time
    "guardian_stalled",
    "node_stalled",
    # the node runs without its scheduling class
    "scheduling",
    # the guardian runs without locked memory; grant CAP_IPC_LOCK or LimitMEMLOCK
    "memory_not_locked",
    # The sentinel stays in the daemon's unit, so systemd kills it if the guardian dies, and the
    # cleanup may be late. Run the daemon as root, with a writable cgroup2.
    "sentinel_not_moved",
    # the node process runs as root
    "privileges_kept",
    # the node runs without the kernel gate, or cannot find PostgreSQL's port (alarm
    # `port_not_gated`)
    "gate_unavailable",
    # a reload was refused
    "reload_failed",
    # the changed `options` need a restart
    "reload_needs_restart",
    # one process has not applied a reload. If it is a helper, it is restarted
    "reload_incomplete",
    # a changed configuration or key file could not be validated; retried after a minute
    "file_check_failed",
    # a child process could not be started, and is retried
    "helper_not_started",
    # a child process ignored a stop request or violated its protocol, or the web process got
    # SIGKILL, as it does [when it hangs](http.md#limits)
    "helper_killed",
    # a process of an earlier daemon was killed
    "orphan_killed",
    # the kernel refused to remove a route of a VIP; remove it with `ip route del`
    "route_left",
    # the list of processes or VIPs cannot be written, so the cleanup after a crash may miss some
    "record_failed",
    "vips_not_stored",
    # the state file was read, and is damaged: `note`
    "state_loaded",
    # the guardian's state file or the primary record was damaged, and is rewritten
    "ledger",
    "line_damaged",
    # the history process was killed or could not start, and is restarted; entries are queued
    # meanwhile
    "history_interrupted",
    # nothing was reading stderr
    "log_dropped",
    "log_lines_dropped",
    # `run --record` cannot create a file
    "not_recording",
    # the control socket (`path`) was deleted, and has been recreated
    "control_socket_was_gone",
    # the control socket cannot be recreated. Create `run_dir`, or restart the daemon
    "control_socket_gone",
    # user `uid` may not run `verb`; at most one line a second
    "command_refused",
    # the machine could not be reset; **power it off**
    "self_fence_failed",
    # the hardware watchdog could not be disarmed, and will reset this machine
    "watchdog_not_closed",
    # the hardware watchdog is closed after each keepalive, which fills the kernel's log; raise
    # `watchdog_timeout`
    "watchdog_not_kept_open",
]

_NetworkWarning = Literal[
    # the peer port [refused](#refused-peers) traffic: `kind`, `address`, `count` since the last
    # such line
    "peer_refused",
    # the node reconnects
    "socket_failed",
    # a peer's round trip is too long for the timing, so elections may fail
    "round_trips_long",
    # the node process restarts, because the peers refuse it after a clone has left, or after a
    # snapshot of its memory was restored
    "superseded",
    # this coordinator reaches `peers` only over the [second link](../operations.md#redundant-links)
    # and cannot hand over, so it lets its lease expire
    "second_link_suspended",
    # some members lack the new key
    "key_rotation_waits",
    # `keys` in `data_dir` cannot be written; this is retried every second
    "keys_not_stored",
    # `keys` cannot be read, so `authkey_file` is used
    "keys_unreadable",
    # a VIP's interface is unusable, or the VIP could not be announced
    "vip_interface",
    "announcement_failed",
    # the probe for another VIP holder could not be sent, or an unverifiable answer counts as a
    # holder
    "probe_failed",
    # the gate or stored list may still have a removed VIP. Reload again before this machine uses or
    # contacts it
    "vips_not_released",
    # the kernel does not report network changes, so they are polled every second
    "changes_unheard",
    # the sentinel could not remove the gate
    "gate_left",
    # a starting daemon could not remove the gate of its previous run
    "leftover_gate",
    # the health port (retried) or the agent check's port cannot be opened
    "port_taken",
    "agent_check_failed",
    # the web process has no kernel timer (`why`), so it is not restarted if it hangs
    "web_unwatched",
    # PostgreSQL's configuration files cannot be watched (`why`), so a failover beside a silent
    # keeper may need an operator. Check their permissions, and the limits in `fs.inotify`
    "settings_unwatched",
    # the health port cannot accept connections, possibly for lack of file descriptors
    "accept_failed",
    # The provider has routed `address` elsewhere, usually because of a late request of the former
    # coordinator. It is claimed again.
    "external_lost",
]

_CheckWarning = Literal[
    # a hook is missing, not executable or writable by others
    "hook_unusable",
    # a [notify script](../hooks.md#notify-scripts) of the table `name` failed or could not start;
    # or it exceeded `timeout` or `master_timeout`, or still ran when the daemon exited
    "notify_failed",
    "notify_slow",
    # a `state_change` hook failed, or more than 16 were queued
    "hook_failed",
    "state_change_skipped",
    # `check` is DOWN: `reason`, `fail_count`, `on_fail`, `failing_ms` since its first failed test
    # began, and the `pid` of a watched process that exited
    "check_down",
    # the restart action of `check` is requested for the `count`th time
    "restart_wanted",
    # the restart action may not run now
    "restart_refused",
    # the verdicts of `source` are now unknown
    "lifecheck_lost",
    # `source` has sent verdicts on nodes that are not members
    "verdicts_not_counted",
    # the node process is unreachable (logged once), or sent an unknown message
    "node_not_reached",
    "push_not_known",
    # the kernel's event queue overflowed, so all processes are scanned
    "process_events_lost",
    # a hung process blocks the scan; exits are still detected, new command lines are not
    "process_scan_stuck",
    # processes beyond `held` are polled every second; raise `LimitNOFILE`
    "processes_limited",
]

_WorkloadWarning = Literal[
    # a failover continued without the [WAL archive](postgresql.md#wal-archive), which did not
    # respond in time
    "archive_skipped",
    # some `processes` of the killed primary wait for a hung disk. They cannot run again, so the
    # failover proceeds
    "server_blocked",
    # this node stepped down and killed its running primary (`left`) or services
    "server_killed",
    "services_killed",
    # the server on `subject` has a [problem](postgresql.md#status): `code`, `remedy`
    "postgresql_problem",
    # an action on the server, or its preparation for a takeover, failed and is retried
    "order_failed",
    "server_not_tended",
    # to let PostgreSQL reload, `lines` of `file` were [commented
    # out](postgresql.md#errors-in-configuration-files), or the settings `pinned` were written to it
    "configuration_repaired",
    # the daemon exits although a job may still change PostgreSQL's data: `why`
    "server_work_not_ended",
    # an operator previewed or accepted the data loss of `quorumdog takeover` or `quorumdog rejoin`
    "takeover_ordered",
    "rejoin_ordered",
    # WAL that the primary never received is kept in `path`
    "diverged_wal_saved",
    # an action of a service failed, or its main process exited: `fail_count`
    "service_failed",
    # the most relevant log line of the service's unit: `text`
    "service_output",
    # the processes get SIGKILL, because a stop failed or could hang
    "service_killed",
    # zeros that a power failure left at the end of Redis's append-only file were removed
    "service_log_trimmed",
    # such zeros could not be removed, so Redis may not start: `why`
    "service_log_not_trimmed",
    # a MariaDB primary's GTIDs have [decreased](mariadb.md#a-reset-binary-log) in `domain`, so its
    # replicas must be rebuilt
    "service_gtids_reused",
    # the primary could not skip those GTIDs, and tries again: `why`
    "service_gtids_not_skipped",
    # the binary log of a MariaDB primary, or of a former one that has not caught up yet, was reset
    # or deleted, so some servers [need a rebuild](mariadb.md#a-reset-binary-log)
    "service_binlog_reset",
    # the files of that log cannot be read, so such a reset may go unnoticed: `why`
    "service_binlog_not_read",
    # see the alarms
    "service_stray",
    "service_uncontained",
    # a [reboot](../services.md#reboot) may not stop the services in order
    "shutdown_not_ordered",
    # the agent's `notify` failed, or the monitor of a replica with a backlog. A notification is
    # repeated after a promotion or demotion, or if a Redis replica lost its link
    "service_notify_failed",
    "service_not_following",
    # a service was handed over without proof that its replica [has every
    # write](../replication.md#replication-lag)
    "service_not_caught_up",
    # a [DRBD](../drbd.md) primary goes on without its secondary, which cannot take over
    "drbd_peer_outdated",
    # MariaDB [commits without its replica](mariadb-fallback.md), which is outdated
    "service_fallback_began",
    # its wait for the replica could not be read or changed: `why`. This is retried
    "service_fallback_failed",
    # `drbdsetup` has failed, or the fence-peer handler could not be installed
    "drbd_command_failed",
    # an OCF attribute was refused, or could not be sent or stored
    "attribute_not_shared",
    # the text and the exit code of an agent's `status` disagree
    "agent_advice",
    # the fence program runs for `target`, succeeded, or was killed, usually because `target` has
    # returned. The device may still act
    "fencing",
    "fenced",
    "fence_cancelled",
]

_ElectionInfo = Literal[
    # a [change of state](../internals/states.md): `state`, `was`, `term`, `coordinator`, `reason`
    "loading_finished",
    "quorum_found",
    "quorum_lost",
    "election_won",
    "stepped_down",
    "state_forgotten",
    "network_lost",
    "network_restored",
    # the state file was read
    "state_loaded",
    # lost state was recovered from the peers
    "recovered",
    # the cluster is starting, and the node waits up to `limit_ms` for better ones: `waits_for`
    "candidacy_postponed",
    # the node requests votes
    "stands",
    # it has won the election
    "elected",
    # it has won again, to include a member with a higher term. This moves nothing
    "reelected",
    # it stops its resources cleanly, then steps down: `reason`,
    # [`reason_code`](ipc.md#reason-codes), `reason_form`, `successor`
    "prepares",
    "resigns",
    # a failed coordinator steps down without its hung `manager`, and kills its workloads
    "clean_stop_skipped",
    # the node `to` is not ready, or an external address might not follow a failback: `reason`
    "failback_postponed",
    # the successor is not ready: `reason`, and its own reason if it has become `ineligible`
    "transfer_refused",
    # no quorum replied for `soft`. `voters` lists `NAME:AGE:STOPPED:REFUSAL`, with the age of each
    # voter's last grant in ms. `late_ms` and `stolen_ms` sum up any recent stalls
    "lease_lost",
    # the machine was suspended
    "clock_jumped",
    # this node follows a new `coordinator`, none, or the same again: `epoch`, `term`, `was`,
    # `reason`, `reason_code`, `reason_form`, `had_vips`, `silent_ms` since the last message from
    # the process that led on `was`
    "coordinator_changed",
    "coordinator_lost",
    "coordinator_returned",
    # the VIPs are up; are being released; are gone, with the hooks' processes. Besides a reason
    # code, `why` can be `lease_ended`, `gate_shut`, `node_gone` or `node_closed` (the node process
    # died), `clock_jump`, `vip_failed`, `backstop_lost` (sentinel, gate or watchdog failed) or
    # `start` (cleanup). After a stall, `late_ms` and `stolen_ms` are as in `lease_lost`
    "escalated",
    "going_off",
    "off",
    # a request to take the VIPs or renew the lease was late or outdated
    "escalate_refused",
    "extend_refused",
    # a renewal of the lease could not extend the gate's time, of which under half is left
    "gate_refused",
    # the kernel rejected the [ticket](../internals/election.md#the-kernel-gate) for a renewal
    "ticket_refused",
    # a dead node process's lease is not released early, because de-escalation failed
    "will_withheld",
    # a machine outside the cluster answers for a VIP, and is ignored
    "vip_contested",
    # `count` answers for a VIP came from a cache or proxy, and were ignored
    "vip_answer_ignored",
    # a VIP was announced, because its interface works again or has a new MAC address
    "interface_changed",
    # an interface has failed or recovered, and `down` VIPs now lack a working one
    "vip_links_changed",
    # `count` TCP connections await a [reset](../operations.md#tcp-clients-after-a-move)
    "connections_left",
    # the connections cannot be listed, as without `tcp_diag`, so none are reset
    "connections_not_listed",
    # the pair agreed on a `mode`; this node gained or gave up the deciding vote (`held`)
    "two_node_mode",
    "deciding_vote",
    # both links are used again
    "second_link_resumed",
    # `alarm` has cleared; a peer reports alarms
    "alarm_over",
    "peer_alarms",
    # a new coordinator waits for the external `address`
    "external_awaited",
    # the provider has given its `answer` to a claim
    "external_claimed",
    # all external addresses are routed to this node
    "external_arrived",
    # this coordinator serves: its addresses, escalation hook, primary and services are up
    "takeover_completed",
]

_ProcessInfo = Literal[
    # an operator's command, with the user id
    "command_received",
    # the `result` of a drill that ran on this node, the `coordinator` after it, and `why` it did
    # not pass
    "drill_ended",
    # a drain, pause or scheduled switchover begins or ends: `kind`, `node`, `by` (user), `on`
    # (requesting node), `lasts`, `reason`
    "planned_work",
    "planned_work_over",
    # a change to `members` begins (`by`, `on`) or applies; those `joining` have no vote yet
    "members_ordered",
    "members_changed",
    # the node process restarts with the member list of `by`, in which `nodes` have no vote
    "left_out",
    # the steps of a [rotation](../changes.md#a-new-key): `fingerprint`
    "key_accepted",
    "key_in_use",
    "key_retired",
    # `file` was reloaded (`by`, `changes`); VIPs were added or removed
    "reloaded",
    "vips_changed",
    # whether `peer` has other `tables`
    "config_differs",
    "config_agrees",
    # a process started: `pid`, `helper`, the number of `checks`, the `data` directory and last
    # primary (`line`)
    "guardian_started",
    "node_started",
    "helper_started",
    "lifecheck_started",
    "keeper_started",
    # a process received SIGTERM
    "stop_requested",
    "stopped",
    "web_stops",
    # the stopping daemon [keeps voting](../operations.md#stop-or-reboot-the-whole-cluster)
    # (`coordinator`, `limit_s`), or no longer waits
    "stop_waits",
    "stop_continues",
    # a process exits or was killed: `code`; `again` if it will be restarted
    "guardian_ended",
    "exiting",
    "node_exited",
    "node_killed",
    "helper_exited",
    # the health port or, with `what=agent_check`, the agent check is open: `address`, `port`.
    # Requests are not logged
    "listening",
    # the node process runs without locked memory; grant CAP_IPC_LOCK
    "memory_not_locked",
    # the file of `run --record`
    "recording",
]

_WorkloadInfo = Literal[
    # the notify scripts of the table `name` are run for `state`
    "notify",
    # a hook printed a line
    "hook_output",
    # `hook` exited after `ms`
    "hook_exited",
    # the result of the escalation hook: `ok`, `detail`
    "hook_ended",
    # a lifecheck connected; it reports: `source`, `pid`, `uid`
    "registered",
    "lifecheck_reports",
    # the accelerators that are `used` and those it runs `without`; another missing feature (`what`)
    "accelerators_opened",
    "not_available",
    # `check` is UP
    "check_up",
    # `check` is DOWN, and has `on_fail = "elsewhere"`
    "check_elsewhere",
    # `check` is UNKNOWN or disarmed
    "check_undecided",
    # whether a check with `when = "escalated"` is in effect: `epoch`
    "check_armed",
    "check_disarmed",
    # `settings` were overridden or reset, or the override ended. The last names the user (`uid`)
    # and node (`origin`)
    "check_set",
    "check_reset",
    "check_restored",
    "check_changed",
    # a restart action: `check`, `pid`, `detail`
    "restart_started",
    "restart_ended",
    # a [watched process](../lifecheck.md#process-checks) (`pid`, `how`, and `code`, which is
    # negative for a signal) or a check's stuck test exited
    "process_ended",
    "probe_freed",
    # a report or new verdict on a node: `subject`, `verdict`, `source`, `reason`; `has_message` is
    # false if the client gave no reason
    "inform_received",
    "verdict",
    # whether any source reports this node dead
    "unhealthy",
    "healthy",
    # PostgreSQL's eligibility changed; `elsewhere` is the obstacle, or empty
    "place",
    # the keeper has entered a [`phase`](../internals/keeper-phases.md): `was`
    "keeper_phase",
    # `service`, its record of replicas or its fallback has entered a
    # [`phase`](../internals/service-phases.md): `was`
    "service_phase",
    "service_record_phase",
    "service_fallback_phase",
    # MariaDB's commits wait for the replica again, which has all earlier ones
    "service_fallback_ended",
    # when `subject` ceased to be the coordinator, PostgreSQL or `service` had not served `for_ms`
    "primary_was_down",
    "service_was_down",
    # a new primary lacks its synchronous standbys; that has ended within the last `unseen_ms`
    "commits_awaited",
    "commits_possible",
    # a new primary record (`line`). Unless `fork` is 0, this server may lack commits from that
    # timeline on. `alone`: the standby of a pair may lack commits
    "line_stored",
    # `pg_hba.conf` or `synchronous_standby_names` was [adapted to the
    # members](postgresql-prepare.md#when-the-members-change)
    "members_admitted",
    "synchronous_standbys_set",
    # an action on the server (`order`) succeeded. With `action=promote`, `lost` is the bytes of WAL
    # known to be missing (`none`: unknown). With `synchronous`, a 0 covers only the commits that
    # waited for the last known synchronous standbys
    "order_done",
    # a PostgreSQL job, and its exit `code`: `adopt` (take control of its start), `start` (as a
    # standby of `node`), `resume` (as the primary), `rejoin`, `release` (undo quorumdog's changes)
    "server_work_started",
    "server_work_ended",
    # the problem `code` of `subject` is gone
    "postgresql_problem_cleared",
    # the monitor confirms this for `service`, after `took_ms`
    "service_started",
    "service_stopped",
    "service_promoted",
    "service_demoted",
    # a service was stopped outside quorumdog
    "service_restarting",
    # that service runs again: `pid`
    "service_adopted",
    # an operator (`by`) requested this `action`
    "service_ordered",
    # this node has regained access to the shared storage
    "unfenced",
]

WarningEvent = Literal[_DaemonWarning, _NetworkWarning, _CheckWarning, _WorkloadWarning]
InfoEvent = Literal[_ElectionInfo, _ProcessInfo, _WorkloadInfo]
HistoryEvent = Literal["history_opened", "history_lost"]
"""These are written only to the history."""
EventName = Literal[InfoEvent, WarningEvent, ErrorEvent, AlarmEvent, HistoryEvent]

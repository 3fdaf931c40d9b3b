# Alert rules for quorumdog. Copy this file to the Prometheus server and list it under `rule_files`.
#
# The job of each cluster has a name that begins with `quorumdog`:
#
#   scrape_configs:
#     - job_name: quorumdog
#       scrape_interval: 5s
#       static_configs:
#         - targets: ["10.0.0.11:8780", "10.0.0.12:8780", "10.0.0.13:8780"]

groups:
  - name: quorumdog
    interval: 5s
    rules:
      # `up` exists for every target, so the alert also fires when no node can be reached.
      - alert: QuorumdogNoCoordinator
        expr: |
          max by (job) (quorumdog_is_coordinator or 0 * up{job=~"quorumdog.*"}) == 0
        for: 10s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: no node leads, so no node has the virtual addresses"
          description: "This node knows no coordinator, so probably no node holds the VIPs. A node without a quorum cannot tell whether the others are serving without it. Run `quorumdog status` on each node, and compare the first lines. Remedy: run `quorumdog why`."

      # A node that is cut off reports `no_coordinator` even while the others serve.
      - alert: QuorumdogOutage
        expr: |
          max by (job, node, code) (quorumdog_problem{severity="outage", code!="no_coordinator"}) == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: clients are not served ({{ $labels.code }})"
          description: "`quorumdog status` has the details, and `quorumdog explain {{ $labels.code }}` the remedy."

      # During a switchover the samples of two nodes can be from different moments: hence 15 s.
      - alert: QuorumdogTwoHolders
        expr: sum by (job) (quorumdog_escalated) > 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} nodes report that they have the virtual addresses"
          description: "Two nodes were coordinator at once. When they meet, the earlier one steps down. Outside a pair, the cause is a paused virtual machine or a restored image. Otherwise report it as a bug, with both logs. Compare `ip address` on all nodes. `quorumdog history` shows when each held the VIPs. Remedy: run `quorumdog why`, and check the data of both nodes."

      # One alert for each node that a peer cannot reach, unless it is drained.
      - alert: QuorumdogNodeMissing
        expr: |
          min by (job, peer) (quorumdog_peer_reachable) == 0
          unless on (job, peer) label_replace(
            quorumdog_planned_work_age_seconds{kind="drain"}, "peer", "$1", "node", "(.+)"
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.peer }} is missing"
          description: "A member's daemon is stopped, its machine or network is down, or it has another key, cluster name or member list. Another failure may lose the quorum. Run `systemctl status quorumdog` and `quorumdog status` on that node. If it runs, check that the firewalls allow the cluster port over TCP and UDP. If its machine is lost, replace it (docs/changes.md#replace-a-dead-node). Remedy: start quorumdog on that node, or check the network and the firewall at both ends."

      - alert: QuorumdogAlarm
        expr: quorumdog_alarm == 1
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: alarm {{ $labels.name }} on {{ $labels.instance }}"
          description: "`quorumdog status` there has the details, and `quorumdog explain {{ $labels.name }}` the remedy."

      - alert: QuorumdogNotWatched
        expr: quorumdog_lifecheck_expected > quorumdog_lifecheck_running
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: the checks of {{ $labels.instance }} do not run"
          description: "The process that runs the health checks is down or hangs, so a failure of the service would go undetected. Look for `qd-lifecheck` in `ps`, and for `part=lifecheck` in the log. Remedy: see quorumdog's log on that node."

      # Every node reports the same verdict. Planned maintenance has a state of its own.
      - alert: QuorumdogFailoverNotReady
        expr: max by (job) (quorumdog_failover_state{state="not_ready"}) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: no node could take over from the coordinator"
          description: "`quorumdog status` on any node has cause and remedy."

      - alert: QuorumdogDiskSlowOrFull
        expr: max by (job, node, code) (quorumdog_failover_problem{code=~"disk_slow|disk_full"}) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: data_dir on {{ $labels.node }}: {{ $labels.code }}"
          description: "{{ if eq $labels.code `disk_slow` }}Three consecutive flushes in `data_dir` took 100 ms or more. An election waits for such flushes. `iostat -x 1` shows the latency of the disk. Remedy: reduce the load on that disk, or move data_dir to a faster one.{{ end }}{{ if eq $labels.code `disk_full` }}The file system of `data_dir` or of the runtime directory is full or nearly so. Votes use preallocated space, but the history may lose entries. Run `df` and `df -i` on the directory that `quorumdog status` shows. Remedy: free some space there.{{ end }}"

      # Every node reports the problems of all servers, except those of drained nodes.
      - alert: QuorumdogPostgresqlNotReady
        expr: max by (job, node, code) (quorumdog_postgresql_problem) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: PostgreSQL on {{ $labels.node }}: {{ $labels.code }}"
          description: "`quorumdog status` on any node has the details, and `quorumdog explain postgresql_{{ $labels.code }}` the remedy."

      # Every node has the same samples, so one of them is enough.
      - alert: QuorumdogPlannedWorkLasts
        expr: max by (job, kind, node) (quorumdog_planned_work_age_seconds{kind!="switchover"}) > 4 * 3600
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.job }}: {{ $labels.kind }}{{ if $labels.node }} of {{ $labels.node }}{{ end }}
            for {{ $value | humanizeDuration }}
          description: "It may have been forgotten. `quorumdog status` shows how to cancel it."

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
          description: "Open the web page of any node (port 8780), or run `quorumdog status` there."

      # During a switchover the samples of two nodes can be from different moments: hence 15 s.
      - alert: QuorumdogTwoHolders
        expr: sum by (job) (quorumdog_escalated) > 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} nodes report that they have the virtual addresses"
          description: "Investigate immediately: compare `ip address` on all nodes."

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
          description: "Another failure may lose the quorum. See `quorumdog status` on another node."

      - alert: QuorumdogAlarm
        expr: quorumdog_alarm == 1
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: alarm {{ $labels.name }} on {{ $labels.instance }}"
          description: "`quorumdog status` there has the details, docs/reference/log.md the meaning."

      - alert: QuorumdogNotWatched
        expr: quorumdog_lifecheck_expected > quorumdog_lifecheck_running
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: the checks of {{ $labels.instance }} do not run"
          description: "A service failure there would go undetected. See the log of the node (part=lifecheck)."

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
          description: "A slow disk delays a failover. `quorumdog status` on any node has details."

      # Every node reports the problems of all servers, except those of drained nodes.
      - alert: QuorumdogPostgresqlNotReady
        expr: max by (job, node, code) (quorumdog_postgresql_problem) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: PostgreSQL on {{ $labels.node }}: {{ $labels.code }}"
          description: "A failover or rejoin may fail. `quorumdog status` on any node has cause and remedy."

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

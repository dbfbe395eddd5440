# Prometheus alert rules: nodes, leadership, replication. grafana/README.md says how Prometheus must scrape for them.
groups:
  - name: katomic-cluster
    rules:
      - alert: KatomicNodeDown
        expr: up{job=~"katomic.*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: >-
            Prometheus has not reached its admin address for a minute. Is the process there, and what are the last lines of its
            log? `katomic cluster status --admin-addr` with another node's address tells whether the cluster sees it. Of
            three nodes one may be away; with two away nothing can be written, so bring this one back before you touch another.
            If its disk is lost: `katomic cluster remove ID`, then start it with an empty directory and `add` it.
      - alert: KatomicNoLeader
        expr: sum by (job) (katomic_raft_is_leader) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "No node of {{ $labels.job }} leads: nothing can be written"
          description: >-
            An election takes a second, so a majority of the nodes does not run or they cannot reach each other. Bring nodes
            back, and check that each reaches the others' peer port (33145 unless it was set). Clients ask again by themselves.
            If another alert says that a node is down, it may be the leader, and only Prometheus may be cut off from it.
            If a majority of the disks is lost for good, `katomic unsafe-recover` makes a surviving node a cluster of one.
      - alert: KatomicPartitionsUnavailable
        # Min: a node that is cut off from the others reports all partitions, and they serve without it.
        expr: min by (job) (redpanda_cluster_unavailable_partitions) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader"
          description: >-
            All partitions have one leader, so producers and consumers of every topic wait. See KatomicNoLeader.
      - alert: KatomicUnderReplicated
        expr: sum by (job) (redpanda_kafka_under_replicated_replicas) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} replicas of {{ $labels.job }} lack acknowledged records"
          description: >-
            Nothing is lost, but one more failure may stop the cluster. `katomic cluster status` tells which node is behind, and
            whether it catches up. If it runs and does not: compare its fsync time and CPU with the others' on the dashboard
            Raft & storage.
      - alert: KatomicNodeUnfit
        # Over half of the time, and not without a break: a sick node can recover for moments.
        expr: avg_over_time(katomic_node_unfit[2m]) > 0.5
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is unfit: {{ $labels.cause }}"
          description: >-
            If it led, it has handed over, unless the fit voters are no majority. One more failure may stop the cluster.
            `katomic cluster status` shows who leads. For disk_stalled, look at the volume and the kernel's log, and replace the
            node if the disk stays so. For disk_slow, look for an IOPS or bandwidth limit. For disk_full, see KatomicDiskFull. For
            cpu_starved, raise the CPU limit, or move other programs away.
      - alert: KatomicClusterOverloaded
        expr: max by (job) (katomic_cluster_overloaded) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} is overloaded: its new leader became unfit too"
          description: >-
            The leader has the same cause as the one before it, so it stays: the load is too much for any one node.
            `katomic cluster status` names the cause. Give all nodes more CPU or faster disks, or set quotas for the heaviest
            producers, which the leader's status page lists under Writers.
      - alert: KatomicLeaderNearCeiling
        expr: rate(katomic_sequencer_lock_held_seconds_total[5m]) > 0.7
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} holds the lock that orders all writes for {{ $value | humanizePercentage }} of the time"
          description: >-
            At 100 % the cluster takes no more requests a second, however many cores the leader has. Put more records into each
            transaction or batch, give the nodes faster cores, or move some services to a second cluster.
      - alert: KatomicLeaderChanges
        # There is one leader, not one of each partition: it may also change every few minutes. An upgrade of all nodes stays below this.
        # As most nodes saw it: one that is new, or was away, hears of all earlier changes at once.
        expr: quantile by (job) (0.5, increase(redpanda_raft_leadership_changes[30m])) > 4.5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} elects a new leader again and again"
          description: >-
            Each election stops all clients for about a second. The leader is paused, overloaded or badly connected: the nodes'
            logs say who stood for election and why. Move the leadership to a healthy node (`katomic cluster transfer --to ID`),
            then look at CPU, fsync time and network of the one that had it.
      - alert: KatomicReplicaLostEntries
        # The loss is found right after a start, before the first scrape, so increase() would not see it.
        expr: katomic_raft_log_losses_total > 0 unless katomic_raft_log_losses_total == katomic_raft_log_losses_total offset 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} lost entries that it had acknowledged"
          description: >-
            Its directory is an older copy, or its disk lost synced writes. The leader repairs it, and
            katomic_raft_replicas_recovering is 0 once that is done. Find the cause: the same on a majority loses records.
      - alert: KatomicReplicasDiffer
        expr: max by (job) (katomic_raft_replicas_different) > 0
        labels:
          severity: critical
        annotations:
          summary: "Replicas of {{ $labels.job }} have different committed logs"
          description: >-
            A node that differs from the majority stops and logs why. Keep its directory: it may hold the only copy of
            acknowledged records. See docs/reference/integrity.md.
      - alert: KatomicClockSkew
        expr: abs(katomic_clock_skew_seconds) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value }} s off"
          description: >-
            The node decides by the other voters' time meanwhile. Set its clock right before a second one goes wrong.
      - alert: KatomicFsyncDisabled
        expr: katomic_fsync_disabled{job!~".*(dev|test).*"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} acknowledges records that are not on its disk"
          description: >-
            It runs with --unsafe-bypass-fsync: a power failure loses acknowledged records. Restart it without. A cluster whose
            Prometheus job has "dev" or "test" in its name is left alone.

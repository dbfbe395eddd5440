# Prometheus alert rules: reads from followers, and the nodes' network links. See docs/scaling.md.
groups:
  - name: katomic-reads
    rules:
      - alert: KatomicFollowerStale
        # An average, because a follower that catches up for a moment still gets no readers.
        expr: avg_over_time(katomic_follower_stale[5m]) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is too far behind to serve consumers"
          description: >-
            Most of the time, it lacks what was committed 2 s before, even if it counts as in sync. Its consumers read from the
            other nodes, also across racks. A new node is stale until it has caught up, and all are while none leads.
            Otherwise check its network connection to the leader, and compare its fsync time and CPU with the others'
            on the dashboard Raft & storage.
      - alert: KatomicClientsCannotReachFollowers
        # Such a client is sent again after five minutes. One follower's crash leaves the window before the alert fires.
        expr: sum by (job) (increase(katomic_reader_moves_total{reason="no_progress"}[10m])) > 0
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: "Consumers of {{ $labels.job }} keep returning from followers without a record"
          description: >-
            Each try stalls a consumer for up to its request timeout. Check that clients can reach the advertised address of every
            node, and log in there. Until then, set katomic.reads.spread=false for the cluster, and remove client.rack from
            these consumers. A consumer with a rack that often restarts at the same offset counts too, and is harmless.
      - alert: KatomicNetworkFullOnAllNodes
        expr: min by (job) (avg_over_time(katomic_network_full[5m])) > 0.8
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Every node of {{ $labels.job }} sends as much as it can"
          description: >-
            Consumers want more than the cluster can send, so their lag may grow. Unless a replay is about to end, add nodes or
            bandwidth, compress the topics, or give the heaviest consumers a quota. If katomic.network.out.bytes.per.second is
            set, check whether the network allows more.
      - alert: KatomicNetworkFullOnLeader
        expr: >-
          avg_over_time(katomic_network_full[5m]) > 0.8
          and on (job, instance) katomic_raft_is_leader == 1
          and on (job) min by (job) (avg_over_time(katomic_network_full[5m])) <= 0.8
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The leader {{ $labels.instance }} sends as much as it can, while a follower has room"
          description: >-
            Its traffic cannot move: replication, a single consumer, or clients that stay on the leader, which
            docs/reference/scaling.md lists. Check that katomic.reads.spread is true, that the feature level is at least 4, and
            that the status page shows the followers as fresh.

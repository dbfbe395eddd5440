# promtool test rules: every alert fires when it should, and when nearly so, none does. All rules see every series here, and
# `firing` counts the alerts that fire, so a test fails by a false alarm of another rule, too.
rule_files: [../alerts/cluster.yaml, ../alerts/storage.yaml, ../alerts/clients.yaml, ../alerts/retention.yaml, ../alerts/outbox.yaml,
  ../alerts/security.yaml, ../alerts/backup.yaml, ../alerts/link.yaml, ../alerts/queues.yaml, ../alerts/reads.yaml]
evaluation_interval: 30s
tests:
  # ---- a healthy cluster, for three hours -------------------------------------------------------------------------------------
  - name: nothing fires while all is well
    interval: 1m
    input_series:
      - {series: 'up{job="katomic",instance="a"}', values: '1x180'}
      - {series: 'katomic_raft_is_leader{job="katomic",instance="a"}', values: '1x180'}
      - {series: 'katomic_raft_is_leader{job="katomic",instance="b"}', values: '0x180'}
      - {series: 'redpanda_cluster_unavailable_partitions{job="katomic",instance="a"}', values: '0x180'}
      - {series: 'redpanda_kafka_under_replicated_replicas{job="katomic",instance="a",redpanda_topic="t"}', values: '0x180'}
      - {series: 'redpanda_raft_leadership_changes{job="katomic",instance="a"}', values: '2x90 3x90'}
      - {series: 'katomic_fsync_disabled{job="katomic",instance="a"}', values: '0x180'}
      - {series: 'katomic_node_unfit{job="katomic",instance="a",cause="disk_stalled"}', values: '0x60 1 0x119'}
      - {series: 'katomic_cluster_overloaded{job="katomic",instance="a"}', values: '0x180'}
      - {series: 'redpanda_storage_disk_free_bytes{job="katomic",instance="a"}', values: '500000000000-1000000x180'}
      - {series: 'redpanda_storage_disk_free_space_alert{job="katomic",instance="a"}', values: '0x180'}
      - {series: 'katomic_raft_fsync_latency_seconds_bucket{job="katomic",instance="a",le="0.05"}', values: '0+1000x180'}
      - {series: 'katomic_raft_fsync_latency_seconds_bucket{job="katomic",instance="a",le="+Inf"}', values: '0+1000x180'}
      - {series: 'katomic_raft_commit_index{job="katomic",instance="a"}', values: '0+100000x180'}
      - {series: 'katomic_raft_applied_index{job="katomic",instance="a"}', values: '0+100000x180'}
      - {series: 'katomic_raft_snapshot_last_success_timestamp_seconds{job="katomic",instance="a"}', values: '0+60x180'}
      - {series: 'katomic_api_errors_total{job="katomic",instance="a",api="JoinGroup",error="MemberIdRequired"}', values: '0+100x180'}
      - {series: 'katomic_api_errors_total{job="katomic",instance="a",api="Fetch",error="OffsetOutOfRange"}', values: '0+1x180'}
      - {series: 'redpanda_rpc_request_latency_seconds_count{job="katomic",instance="a",redpanda_server="kafka"}', values: '0+1000x180'}
      - {series: 'redpanda_kafka_request_latency_seconds_bucket{job="katomic",redpanda_request="consume",le="0.1"}', values: '0+1000x180'}
      - {series: 'redpanda_kafka_request_latency_seconds_bucket{job="katomic",redpanda_request="consume",le="+Inf"}', values: '0+1000x180'}
      - {series: 'katomic_txn_commit_latency_seconds_bucket{job="katomic",result="committed",le="0.05"}', values: '0+1000x180'}
      - {series: 'katomic_txn_commit_latency_seconds_bucket{job="katomic",result="committed",le="+Inf"}', values: '0+1000x180'}
      - {series: 'katomic_txn_oldest_open_seconds{job="katomic",instance="a"}', values: '30x180'}
      # Behind by thousands when a batch comes, and up to date in between.
      - {series: 'redpanda_kafka_consumer_group_lag_sum{job="katomic",redpanda_group="g"}', values: '0 500 1000 3000 5000 2000 0 500 1000 3000 5000 2000 0 500 1000 3000 5000 2000 0 500 1000 3000 5000 2000 0 500 1000 3000 5000 2000 0 500 1000 3000 5000 2000 0 500 1000 3000 5000 2000 0 500 1000 3000 5000 2000'}
      - {series: 'katomic_group_retention_min_ratio{job="katomic",group="g"}', values: '1x180'}
      - {series: 'katomic_group_retention_min_bytes{job="katomic",group="g"}', values: '+Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf'}
      - {series: 'katomic_group_retention_lost_records{job="katomic",group="g"}', values: '0x180'}
      # Keys were forgotten long ago, and a node that starts again counts them again.
      - {series: 'katomic_dedupe_forgotten_early_total{job="katomic",instance="a"}', values: '700x60 0 300 700x120'}
      - {series: 'katomic_dedupe_forgotten_early_total{job="katomic",instance="b"}', values: '700x182'}
      - {series: 'katomic_dedupe_forgotten_early_total{job="katomic",instance="c"}', values: '700x182'}
      # A worker dies before its commit every half an hour; the leader changes once, and each of four workers is told.
      - {series: 'katomic_outbox_fused_commits_total{job="katomic",instance="a"}', values: '0+60x180'}
      - {series: 'katomic_outbox_flushes_total{job="katomic",instance="a"}', values: '0x30 1x30 2x30 3x30 4x30 5x30'}
      - {series: 'katomic_outbox_evictions_total{job="katomic",instance="a"}', values: '0x90 4x90'}
      # The store is away for three minutes, and a single request fails later.
      - {series: 'katomic_backup_age_seconds{job="katomic",instance="a"}', values: '1x60 60 120 180 1x120'}
      - {series: 'katomic_archive_lag_seconds{job="katomic",instance="a"}', values: '1x60 60 120 180 1x120'}
      - {series: 'katomic_archive_blocked{job="katomic",instance="a",reason="store"}', values: '0x60 1 1 1 0x120'}
      - {series: 'katomic_store_requests_total{job="katomic",instance="a",operation="put",result="error"}', values: '0x60 5 10 15x60 16x60'}
      - {series: 'katomic_store_requests_total{job="katomic",instance="a",operation="put",result="ok"}', values: '0+120x180'}
      - {series: 'katomic_backup_gaps_total{job="katomic",instance="a"}', values: '0x180'}
      - {series: 'katomic_retention_paused{job="katomic",instance="a"}', values: '1x60 0x120'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[3h])', eval_time: 3h, exp_samples: []}

  # ---- nodes ------------------------------------------------------------------------------------------------------------
  - name: a node that does not answer for a minute; other jobs are none of ours
    interval: 30s
    input_series:
      - {series: 'up{job="katomic-eu",instance="a"}', values: '1 1 0x10'}
      - {series: 'up{job="katomic-eu",instance="b"}', values: '1 0 1x10'}
      - {series: 'up{job="postgres",instance="c"}', values: '0x12'}
    promql_expr_test:
      - {expr: &firing 'count by (alertname, instance, severity) (ALERTS{alertstate="firing"})', eval_time: 90s, exp_samples: []}
      - expr: *firing
        eval_time: 2m
        exp_samples: [{labels: '{alertname="KatomicNodeDown",instance="a",severity="critical"}', value: 1}]
  - name: no node leads for half a minute, and for a minute
    interval: 30s
    input_series:
      - {series: 'katomic_raft_is_leader{job="katomic",instance="a"}', values: '1 0 0 0 0 0'}
      - {series: 'katomic_raft_is_leader{job="katomic",instance="b"}', values: '0 0 0 0 0 0'}
      - {series: 'redpanda_cluster_unavailable_partitions{job="katomic",instance="a"}', values: '0 8 8 8 8 8'}
      - {series: 'redpanda_cluster_unavailable_partitions{job="katomic",instance="b"}', values: '_ 8 8 8 8 8'}
    promql_expr_test:
      - {expr: *firing, eval_time: 30s, exp_samples: []}
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="KatomicNoLeader",severity="critical"}', value: 1}]
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="KatomicNoLeader",severity="critical"}', value: 1}
          - {labels: '{alertname="KatomicPartitionsUnavailable",severity="critical"}', value: 1}
  - name: a node that is cut off knows no leader, and the others serve
    interval: 30s
    input_series:
      - {series: 'katomic_raft_is_leader{job="katomic",instance="a"}', values: '1x20'}
      - {series: 'katomic_raft_is_leader{job="katomic",instance="b"}', values: '0x20'}
      - {series: 'redpanda_cluster_unavailable_partitions{job="katomic",instance="a"}', values: '0x20'}
      - {series: 'redpanda_cluster_unavailable_partitions{job="katomic",instance="b"}', values: '_ _ 8x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
  - name: replicas lack records for five minutes
    interval: 1m
    input_series:
      - {series: 'redpanda_kafka_under_replicated_replicas{job="katomic",redpanda_partition="0"}', values: '0 1x10'}
      - {series: 'redpanda_kafka_under_replicated_replicas{job="katomic",redpanda_partition="1"}', values: '0 1x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples: [{labels: '{alertname="KatomicUnderReplicated",severity="warning"}', value: 1}]
  - name: a node is unfit for good, one for most of the time, and one for a moment
    interval: 30s
    input_series:
      - {series: 'katomic_node_unfit{job="katomic",instance="a",cause="disk_stalled"}', values: '0x4 1x9 0x10'}
      - {series: 'katomic_node_unfit{job="katomic",instance="a",cause="cpu_starved"}', values: '0x25'}
      - {series: 'katomic_node_unfit{job="katomic",instance="b",cause="cpu_starved"}', values: '0x4 1 1 1 0 1 1 1 0 1 1 0x10'}
      - {series: 'katomic_node_unfit{job="katomic",instance="c",cause="disk_slow"}', values: '0x4 1 0x19'}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m, exp_samples: []}
      - expr: 'count by (alertname, instance, cause, severity) (ALERTS{alertstate="firing"})'
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KatomicNodeUnfit",instance="a",cause="disk_stalled",severity="warning"}', value: 1}
          - {labels: '{alertname="KatomicNodeUnfit",instance="b",cause="cpu_starved",severity="warning"}', value: 1}
      - {expr: *firing, eval_time: 9m, exp_samples: []}
  - name: the cluster is overloaded for a minute
    interval: 30s
    input_series:
      - {series: 'katomic_cluster_overloaded{job="katomic",instance="a"}', values: '0 1x4 0x4'}
      - {series: 'katomic_cluster_overloaded{job="katomic",instance="b"}', values: '0x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 90s
        exp_samples: [{labels: '{alertname="KatomicClusterOverloaded",severity="warning"}', value: 1}]
      - {expr: *firing, eval_time: 3m, exp_samples: []}
  - name: a leader holds its lock for 80 % of the time, and another for 60 %
    interval: 1m
    input_series:
      - {series: 'katomic_sequencer_lock_held_seconds_total{job="katomic",instance="a"}', values: '0+48x15 720x5'}
      - {series: 'katomic_sequencer_lock_held_seconds_total{job="other",instance="b"}', values: '0+36x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 12m
        exp_samples: [{labels: '{alertname="KatomicLeaderNearCeiling",instance="a",severity="warning"}', value: 1}]
      - {expr: *firing, eval_time: 18m, exp_samples: []}
  - name: an upgrade of three nodes is not an alarm; a leader every three minutes is
    interval: 1m
    input_series:
      - {series: 'redpanda_raft_leadership_changes{job="katomic",instance="a"}', values: '1 2 3 4 5 5x40'}
      - {series: 'redpanda_raft_leadership_changes{job="katomic",instance="b"}', values: '1 2 3 4 5 5x40'}
      - {series: 'redpanda_raft_leadership_changes{job="katomic",instance="new"}', values: '0x10 57x40'}
      - {series: 'redpanda_raft_leadership_changes{job="every-three-minutes",instance="a"}', values: '1x20 2 2 2 3 3 3 4 4 4 5 5 5 6 6 6 7 7 7'}
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - expr: *firing
        eval_time: 38m
        exp_samples: [{labels: '{alertname="KatomicLeaderChanges",severity="warning"}', value: 1}]
  - name: a leader every minute
    interval: 1m
    input_series:
      - {series: 'redpanda_raft_leadership_changes{job="katomic",instance="a"}', values: '1 2 2 2 2 2 2 2 2 2 2+1x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: [{labels: '{alertname="KatomicLeaderChanges",severity="warning"}', value: 1}]
  - name: no fsync, except where it is meant so
    interval: 30s
    input_series:
      - {series: 'katomic_fsync_disabled{job="katomic",instance="a"}', values: '1x10'}
      - {series: 'katomic_fsync_disabled{job="katomic-dev",instance="b"}', values: '1x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 30s, exp_samples: []}
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="KatomicFsyncDisabled",instance="a",severity="critical"}', value: 1}]

  # ---- disks ------------------------------------------------------------------------------------------------------------
  - name: little space, then hardly any
    interval: 1m
    input_series:
      - {series: 'redpanda_storage_disk_free_bytes{job="katomic",instance="a"}', values: '6000000000 4000000000x90 900000000x10'}
      - {series: 'redpanda_storage_disk_free_space_alert{job="katomic",instance="a"}', values: '0 1x90 2x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      # After an hour the fall at the beginning predicts nothing any more.
      - expr: *firing
        eval_time: 80m
        exp_samples: [{labels: '{alertname="KatomicDiskLow",instance="a",severity="warning"}', value: 1}]
      - expr: *firing
        eval_time: 93m
        exp_samples:
          - {labels: '{alertname="KatomicDiskLow",instance="a",severity="warning"}', value: 1}
          - {labels: '{alertname="KatomicDiskFull",instance="a",severity="critical"}', value: 1}
  - name: a disk that will be full within half an hour, and one that will be within a day
    interval: 1m
    input_series:
      - {series: 'redpanda_storage_disk_free_bytes{job="katomic",instance="a"}', values: '90000000000-1000000000x70'}
      - {series: 'redpanda_storage_disk_free_bytes{job="katomic",instance="b"}', values: '90000000000-100000000x70'}
    promql_expr_test:
      - {expr: *firing, eval_time: 55m, exp_samples: []}
      - expr: *firing
        eval_time: 66m
        exp_samples: [{labels: '{alertname="KatomicDiskFullSoon",instance="a",severity="warning"}', value: 1}]
  - name: one fsync in fifty is slow, or in two hundred
    interval: 1m
    input_series:
      - {series: 'katomic_raft_fsync_latency_seconds_bucket{job="katomic",instance="a",le="0.05"}', values: '0+980x20'}
      - {series: 'katomic_raft_fsync_latency_seconds_bucket{job="katomic",instance="a",le="0.1"}', values: '0+1000x20'}
      - {series: 'katomic_raft_fsync_latency_seconds_bucket{job="katomic",instance="a",le="+Inf"}', values: '0+1000x20'}
      - {series: 'katomic_raft_fsync_latency_seconds_bucket{job="katomic",instance="b",le="0.05"}', values: '0+995x20'}
      - {series: 'katomic_raft_fsync_latency_seconds_bucket{job="katomic",instance="b",le="0.1"}', values: '0+1000x20'}
      - {series: 'katomic_raft_fsync_latency_seconds_bucket{job="katomic",instance="b",le="+Inf"}', values: '0+1000x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples: [{labels: '{alertname="KatomicFsyncSlow",instance="a",severity="warning"}', value: 1}]
  - name: entries are committed and not applied
    interval: 30s
    input_series:
      - {series: 'katomic_raft_commit_index{job="katomic",instance="a"}', values: '50000x10'}
      - {series: 'katomic_raft_applied_index{job="katomic",instance="a"}', values: '50000 39000x9'}
      - {series: 'katomic_raft_commit_index{job="katomic",instance="b"}', values: '50000x10'}
      - {series: 'katomic_raft_applied_index{job="katomic",instance="b"}', values: '41000x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 2m
        exp_samples: [{labels: '{alertname="KatomicApplyBehind",instance="a",severity="warning"}', value: 1}]
  - name: no checkpoint for a day with writes; without writes none is due
    interval: 1m
    input_series:
      # From 23 hours before this test begins.
      - {series: 'katomic_raft_snapshot_last_success_timestamp_seconds{job="katomic",instance="a"}', values: '-82800x100'}
      - {series: 'katomic_raft_applied_index{job="katomic",instance="a"}', values: '0+10x100'}
      - {series: 'katomic_raft_snapshot_last_success_timestamp_seconds{job="katomic",instance="b"}', values: '-82800x100'}
      - {series: 'katomic_raft_applied_index{job="katomic",instance="b"}', values: '10x100'}
    promql_expr_test:
      - {expr: *firing, eval_time: 70m, exp_samples: []}
      - expr: *firing
        eval_time: 80m
        exp_samples: [{labels: '{alertname="KatomicCheckpointOld",instance="a",severity="warning"}', value: 1}]
  - name: damage is repaired on a, stays on b, and was found on c before its first scrape
    interval: 1m
    input_series:
      - {series: 'katomic_segments_damage_found_total{job="katomic",instance="a"}', values: '0 1x80'}
      - {series: 'katomic_segments_damaged{job="katomic",instance="a"}', values: '0 1 0x80'}
      - {series: 'katomic_segments_damaged{job="katomic",instance="b"}', values: '0 1x10 0x70'}
      - {series: 'katomic_segments_damage_found_total{job="katomic",instance="c"}', values: '1x80'}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="KatomicSegmentDamageFound",instance="a",severity="warning"}', value: 1}
          - {labels: '{alertname="KatomicSegmentDamaged",instance="b",severity="critical"}', value: 1}
          - {labels: '{alertname="KatomicSegmentDamageFound",instance="c",severity="warning"}', value: 1}
      - {expr: *firing, eval_time: 70m, exp_samples: []}

  # ---- clients ----------------------------------------------------------------------------------------------------------
  - name: two requests in a hundred fail
    interval: 1m
    input_series:
      - {series: 'katomic_api_errors_total{job="katomic",instance="a",api="Produce",error="NotLeaderOrFollower"}', values: '0+20x20'}
      - {series: 'redpanda_rpc_request_latency_seconds_count{job="katomic",instance="a",redpanda_server="kafka"}', values: '0+400x20'}
      - {series: 'redpanda_rpc_request_latency_seconds_count{job="katomic",instance="b",redpanda_server="kafka"}', values: '0+600x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples: [{labels: '{alertname="KatomicRequestErrors",severity="warning"}', value: 1}]
  - name: producers wait, consumers do not
    interval: 1m
    input_series:
      - {series: 'redpanda_kafka_request_latency_seconds_bucket{job="katomic",redpanda_request="produce",le="0.1"}', values: '0+90x20'}
      - {series: 'redpanda_kafka_request_latency_seconds_bucket{job="katomic",redpanda_request="produce",le="0.2"}', values: '0+100x20'}
      - {series: 'redpanda_kafka_request_latency_seconds_bucket{job="katomic",redpanda_request="produce",le="+Inf"}', values: '0+100x20'}
      - {series: 'redpanda_kafka_request_latency_seconds_bucket{job="katomic",redpanda_request="consume",le="0.1"}', values: '0+99x20'}
      - {series: 'redpanda_kafka_request_latency_seconds_bucket{job="katomic",redpanda_request="consume",le="0.2"}', values: '0+100x20'}
      - {series: 'redpanda_kafka_request_latency_seconds_bucket{job="katomic",redpanda_request="consume",le="+Inf"}', values: '0+100x20'}
    promql_expr_test:
      - {expr: 'count by (alertname, redpanda_request) (ALERTS{alertstate="firing"})', eval_time: 5m, exp_samples: []}
      - expr: 'count by (alertname, redpanda_request) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{alertname="KatomicRequestsSlow",redpanda_request="produce"}', value: 1}]
  - name: transactions commit slowly
    interval: 1m
    input_series:
      - {series: 'katomic_txn_commit_latency_seconds_bucket{job="katomic",result="committed",le="0.05"}', values: '0+1000x9 9900+900x20'}
      - {series: 'katomic_txn_commit_latency_seconds_bucket{job="katomic",result="committed",le="0.1"}', values: '0+1000x30'}
      - {series: 'katomic_txn_commit_latency_seconds_bucket{job="katomic",result="committed",le="+Inf"}', values: '0+1000x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 20m
        exp_samples: [{labels: '{alertname="KatomicCommitsSlow",severity="warning"}', value: 1}]
  - name: a transaction is left open
    interval: 1m
    input_series:
      - {series: 'katomic_txn_oldest_open_seconds{job="katomic",instance="a"}', values: '0+60x14'}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples: [{labels: '{alertname="KatomicTransactionOpenLong",severity="warning"}', value: 1}]
  - name: a new leader recovers transactions and others time out, and later one is lost
    interval: 1m
    input_series:
      - {series: 'redpanda_application_uptime_seconds_total{job="katomic",instance="a"}', values: '0+60x140'}
      - {series: 'katomic_txn_recovered_total{job="katomic",instance="a"}', values: '0x4 9x135'}
      - {series: 'katomic_txn_broker_aborts_total{job="katomic",instance="a",cause="timeout"}', values: '0+1x140'}
      - {series: 'katomic_txn_lost_total{job="katomic",instance="a"}', values: '0x69 1x70'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - {expr: *firing, eval_time: 69m, exp_samples: []}
      - expr: *firing
        eval_time: 70m
        exp_samples: &lost [{labels: '{alertname="KatomicTransactionsLost",severity="critical"}', value: 1}]
      - {expr: *firing, eval_time: 135m, exp_samples: []}
  - name: a leader without a standby is lost, which only the aborts show
    interval: 1m
    input_series:
      - {series: 'katomic_txn_broker_aborts_total{job="katomic",instance="a",cause="leader_lost"}', values: '0x4 2x75'}
      - {series: 'katomic_txn_broker_aborts_total{job="katomic",instance="a",cause="restartable_id_fenced"}', values: '0x74 1x5'}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - {expr: *firing, eval_time: 5m, exp_samples: *lost}
      - {expr: *firing, eval_time: 70m, exp_samples: []}
      - {expr: *firing, eval_time: 75m, exp_samples: *lost}
  - name: after a long power cut, the first scrape already has the lost transactions
    interval: 1m
    input_series:
      - {series: 'redpanda_application_uptime_seconds_total{job="katomic",instance="a"}', values: '_x5 30+60x70'}
      - {series: 'katomic_txn_lost_total{job="katomic",instance="a"}', values: '_x5 3x70'}
      - {series: 'katomic_txn_broker_aborts_total{job="katomic",instance="a",cause="leader_lost"}', values: '_x5 3x70'}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: *lost}
      - {expr: *firing, eval_time: 66m, exp_samples: []}
  - name: a producer ignores the abortable error, and is restarted
    interval: 1m
    input_series:
      - {series: 'katomic_txn_stuck_producers{job="katomic",instance="a"}', values: '0 0 1 1 0'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 2m
        exp_samples: [{labels: '{alertname="KatomicProducerStuck",instance="a",severity="critical"}', value: 1}]
      - {expr: *firing, eval_time: 4m, exp_samples: []}
  - name: aborted transactions approach their limit
    interval: 1m
    input_series:
      - {series: 'katomic_txn_aborted_rows{job="katomic",instance="a"}', values: '0+100000x14'}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m, exp_samples: []}
      - expr: *firing
        eval_time: 14m
        exp_samples: [{labels: '{alertname="KatomicManyAbortedTransactions",severity="warning"}', value: 1}]
  - name: a group falls behind, also when another node leads meanwhile; another one catches up
    interval: 1m
    input_series:
      - {series: 'redpanda_kafka_consumer_group_lag_sum{job="katomic",instance="a",redpanda_group="slow"}', values: '2000+100x20 stale'}
      - {series: 'redpanda_kafka_consumer_group_lag_sum{job="katomic",instance="b",redpanda_group="slow"}', values: '_x21 4100+100x30'}
      - {series: 'redpanda_kafka_consumer_group_lag_sum{job="katomic",instance="a",redpanda_group="back"}', values: '90000-100x50'}
    promql_expr_test:
      - {expr: 'count by (alertname, redpanda_group) (ALERTS{alertstate="firing"})', eval_time: 15m, exp_samples: []}
      - expr: 'count by (alertname, redpanda_group) (ALERTS{alertstate="firing"})'
        eval_time: 45m
        exp_samples: [{labels: '{alertname="KatomicConsumerFallsBehind",redpanda_group="slow"}', value: 1}]

  # ---- retention --------------------------------------------------------------------------------------------------------
  - name: the window closes on a group, until its records are gone
    interval: 1m
    input_series:
      - {series: 'katomic_group_retention_min_ratio{job="katomic",group="g"}', values: '0.6x4 0.4x9 0.05x20'}
      - {series: 'katomic_group_retention_lost_records{job="katomic",group="g"}', values: '0x24 7x9'}
    promql_expr_test:
      - {expr: &groups 'count by (alertname, group) (ALERTS{alertstate="firing"})', eval_time: 9m, exp_samples: []}
      - expr: *groups
        eval_time: 12m
        exp_samples: [{labels: '{alertname="KatomicRetentionWindowHalfGone",group="g"}', value: 1}]
      - expr: *groups
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="KatomicRetentionWindowHalfGone",group="g"}', value: 1}
          - {labels: '{alertname="KatomicRetentionWindowClosing",group="g"}', value: 1}
      - expr: *groups
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="KatomicRetentionWindowHalfGone",group="g"}', value: 1}
          - {labels: '{alertname="KatomicRetentionWindowClosing",group="g"}', value: 1}
          - {labels: '{alertname="KatomicRecordsExpiredUnread",group="g"}', value: 1}
  - name: a topic is written so fast that size removes unread records within the hour
    interval: 1m
    input_series:
      - {series: 'katomic_group_retention_min_bytes{job="katomic",group="g"}', values: '50000000000x5 50000000000-1000000000x40'}
      - {series: 'katomic_group_retention_min_bytes{job="katomic",group="h"}', values: '+Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf'}
    promql_expr_test:
      - {expr: *groups, eval_time: 5m, exp_samples: []}
      - expr: *groups
        eval_time: 25m
        exp_samples: [{labels: '{alertname="KatomicRetentionBySizeWithinTheHour",group="g"}', value: 1}]

  # ---- outbox workers and deduplicated topics ----------------------------------------------------------------------------
  - name: keys are forgotten before their time, on every node, of which one is away
    interval: 1m
    input_series:
      - {series: 'katomic_dedupe_forgotten_early_total{job="katomic",instance="a"}', values: '0x10 0+50x10 500x20'}
      - {series: 'katomic_dedupe_forgotten_early_total{job="katomic",instance="b"}', values: '0x10 0+50x10 500x20'}
      - {series: 'katomic_dedupe_forgotten_early_total{job="katomic",instance="c"}', values: '0x40'}
    promql_expr_test:
      - {expr: *firing, eval_time: 11m, exp_samples: []}
      - expr: *firing
        eval_time: 13m
        exp_samples: [{labels: '{alertname="KatomicDedupeKeysForgottenEarly",severity="warning"}', value: 1}]
      - {expr: *firing, eval_time: 35m, exp_samples: []}
  - name: one batch in fifty is written without its offsets, or in two hundred
    interval: 1m
    input_series:
      - {series: 'katomic_outbox_fused_commits_total{job="katomic",instance="a"}', values: '0+980x20'}
      - {series: 'katomic_outbox_flushes_total{job="katomic",instance="a"}', values: '0+20x20'}
      - {series: 'katomic_outbox_fused_commits_total{job="katomic-eu",instance="b"}', values: '0+995x20'}
      - {series: 'katomic_outbox_flushes_total{job="katomic-eu",instance="b"}', values: '0+5x20'}
    promql_expr_test:
      - {expr: &jobs 'count by (alertname, job) (ALERTS{alertstate="firing"})', eval_time: 5m, exp_samples: []}
      - expr: *jobs
        eval_time: 10m
        exp_samples: [{labels: '{alertname="KatomicOutboxCommitsLate",job="katomic"}', value: 1}]
  - name: one node lost entries, one differs, one has a wrong clock
    interval: 1m
    input_series:
      - {series: 'katomic_raft_log_losses_total{job="katomic",instance="a"}', values: '1x90'}
      - {series: 'katomic_raft_replicas_different{job="katomic",instance="b"}', values: '1x20 0x70'}
      - {series: 'katomic_clock_skew_seconds{job="katomic",instance="c"}', values: '-600x20 0x70'}
    promql_expr_test:
      - expr: *jobs
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="KatomicReplicaLostEntries",job="katomic"}', value: 1}
          - {labels: '{alertname="KatomicReplicasDiffer",job="katomic"}', value: 1}
          - {labels: '{alertname="KatomicClockSkew",job="katomic"}', value: 1}
      - {expr: *jobs, eval_time: 70m, exp_samples: []}
  - name: no commit comes in time at all; and a cluster without such workers
    interval: 1m
    input_series:
      - {series: 'katomic_outbox_fused_commits_total{job="katomic-eu",instance="b"}', values: '0x20'}
      - {series: 'katomic_outbox_flushes_total{job="katomic-eu",instance="b"}', values: '0x20'}
      - {series: 'katomic_outbox_fused_commits_total{job="katomic",instance="a"}', values: '7x20'}
      - {series: 'katomic_outbox_flushes_total{job="katomic",instance="a"}', values: '0+1x20'}
    promql_expr_test:
      - expr: *jobs
        eval_time: 10m
        exp_samples: [{labels: '{alertname="KatomicOutboxCommitsLate",job="katomic"}', value: 1}]
  - name: evicted receipts fire an alert for ten minutes
    interval: 1m
    input_series:
      - {series: 'katomic_atomic_receipts_evicted_total{job="katomic",instance="a"}', values: '0x5 40x20'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 5m, exp_samples: []}
      - expr: *jobs
        eval_time: 7m
        exp_samples: [{labels: '{alertname="KatomicAtomicReceiptsEvicted",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 20m, exp_samples: []}
  - name: a worker is told to begin anew every other minute, and one was for ten minutes
    interval: 1m
    input_series:
      - {series: 'katomic_outbox_evictions_total{job="katomic",instance="a"}', values: '0 0 1 1 2 2 3 3 4 4 5 5 6 6 7 7 8 8 9 9 10 10 11 11 12 12'}
      - {series: 'katomic_outbox_evictions_total{job="katomic-eu",instance="b"}', values: '0 0 1 1 2 2 3 3 4 4 5x20'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 15m, exp_samples: []}
      - expr: *jobs
        eval_time: 20m
        exp_samples: [{labels: '{alertname="KatomicOutboxWorkersEvicted",job="katomic"}', value: 1}]

  # ---- security ---------------------------------------------------------------------------------------------------------
  - name: a burst of failed logins is the counter's first value; a few typing errors and good logins are no alarm
    interval: 1m
    input_series:
      - {series: 'up{job="katomic",instance="a"}', values: '1x60'}
      - {series: 'katomic_logins_total{job="katomic",instance="a",mechanism="PLAIN",result="failed"}', values: '_x20 50x40'}
      - {series: 'up{job="katomic-eu",instance="b"}', values: '1x60'}
      - {series: 'katomic_logins_total{job="katomic-eu",instance="b",mechanism="PLAIN",result="failed"}', values: '_x20 3x40'}
      - {series: 'katomic_logins_total{job="katomic-eu",instance="b",mechanism="PLAIN",result="ok"}', values: '0+100x60'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 19m, exp_samples: []}
      - expr: *jobs
        eval_time: 21m
        exp_samples: [{labels: '{alertname="KatomicLoginsFail",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 31m, exp_samples: []}
  - name: old failures and denials are no alarm for a new Prometheus, or after missed scrapes; new ones are
    interval: 1m
    input_series:
      - {series: 'up{job="katomic",instance="a"}', values: '1x60'}
      - {series: 'katomic_logins_total{job="katomic",instance="a",mechanism="PLAIN",result="failed"}', values: '500x15 stale _x3 500x19 500+5x20'}
      - {series: 'katomic_acl_denials_total{job="katomic",instance="a",resource="topic",operation="read"}', values: '70x15 stale _x3 70x21 71x18'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[40m])', eval_time: 40m, exp_samples: []}
      - expr: *jobs
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="KatomicLoginsFail",job="katomic"}', value: 1}
          - {labels: '{alertname="KatomicAclDenials",job="katomic"}', value: 1}
  - name: a node's first and only denial
    interval: 1m
    input_series:
      - {series: 'up{job="katomic",instance="a"}', values: '1x60'}
      - {series: 'katomic_acl_denials_total{job="katomic",instance="a",resource="topic",operation="write"}', values: '_x20 1x40'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 19m, exp_samples: []}
      - expr: *jobs
        eval_time: 21m
        exp_samples: [{labels: '{alertname="KatomicAclDenials",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 31m, exp_samples: []}
  - name: one certificate has 14 days and ten minutes left, and one has twenty minutes and is renewed late
    interval: 1m
    input_series:
      - {series: 'katomic_tls_certificate_expiry_timestamp_seconds{job="katomic",instance="a",listener="rpc"}', values: '1210200x40'}
      - {series: 'katomic_tls_certificate_expiry_timestamp_seconds{job="katomic",instance="b",listener="rpc"}', values: '1200x30 9000000x10'}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: [{labels: '{alertname="KatomicCertificateExpiresSoon",instance="b",severity="warning"}', value: 1}]
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="KatomicCertificateExpiresSoon",instance="a",severity="warning"}', value: 1}
          - {labels: '{alertname="KatomicCertificateExpired",instance="b",severity="critical"}', value: 1}
      - expr: *firing
        eval_time: 35m
        exp_samples: [{labels: '{alertname="KatomicCertificateExpiresSoon",instance="a",severity="warning"}', value: 1}]
  - name: new certificate files stay invalid on one node, and are so for a moment on another
    interval: 1m
    input_series:
      - {series: 'katomic_tls_reload_failed{job="katomic",instance="a",listener="admin"}', values: '0 1x10'}
      - {series: 'katomic_tls_reload_failed{job="katomic",instance="b",listener="admin"}', values: '0 1 1 0x8'}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples: [{labels: '{alertname="KatomicCertificateReloadFailed",instance="a",severity="warning"}', value: 1}]

  # ---- backup and tiered storage ----------------------------------------------------------------------------------------
  - name: the backup falls behind, and the leader changes meanwhile
    interval: 1m
    input_series:
      - {series: 'katomic_backup_age_seconds{job="katomic",instance="a"}', values: '0 60 120 180 240 0x10'}
      - {series: 'katomic_backup_age_seconds{job="katomic",instance="b"}', values: '0x4 300 360 420 480 1x5'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 6m, exp_samples: []}
      - expr: *jobs
        eval_time: 7m
        exp_samples: [{labels: '{alertname="KatomicBackupBehind",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 9m, exp_samples: []}
  - name: one node counts a gap, and another has counted one before its first scrape
    interval: 1m
    input_series:
      - {series: 'katomic_backup_gaps_total{job="katomic",instance="a"}', values: '0x9 1x90'}
      - {series: 'katomic_backup_gaps_total{job="katomic",instance="b"}', values: '_x10 1x90'}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="KatomicBackupGap",instance="a",severity="warning"}', value: 1}
          - {labels: '{alertname="KatomicBackupGap",instance="b",severity="warning"}', value: 1}
      - {expr: *firing, eval_time: 75m, exp_samples: []}
  - name: a node has the backup off, or no store; clusters that agree are quiet, also without a store
    interval: 1m
    input_series:
      - {series: 'katomic_raft_term{job="katomic-off",instance="a"}', values: '1x20'}
      - {series: 'katomic_raft_term{job="katomic-off",instance="b"}', values: '1x20'}
      - {series: 'katomic_backup_enabled{job="katomic-off",instance="a"}', values: '1x20'}
      - {series: 'katomic_backup_enabled{job="katomic-off",instance="b"}', values: '0x20'}
      - {series: 'katomic_raft_term{job="katomic-absent",instance="a"}', values: '1x20'}
      - {series: 'katomic_raft_term{job="katomic-absent",instance="b"}', values: '1x20'}
      - {series: 'katomic_backup_enabled{job="katomic-absent",instance="a"}', values: '1x20'}
      - {series: 'katomic_raft_term{job="katomic-all",instance="a"}', values: '1x20'}
      - {series: 'katomic_backup_enabled{job="katomic-all",instance="a"}', values: '1x20'}
      - {series: 'katomic_raft_term{job="katomic-tiered",instance="a"}', values: '1x20'}
      - {series: 'katomic_backup_enabled{job="katomic-tiered",instance="a"}', values: '0x20'}
      - {series: 'katomic_raft_term{job="katomic-plain",instance="a"}', values: '1x20'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 14m, exp_samples: []}
      - expr: *jobs
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="KatomicBackupOnSomeNodesOnly",job="katomic-off"}', value: 1}
          - {labels: '{alertname="KatomicBackupOnSomeNodesOnly",job="katomic-absent"}', value: 1}
  - name: the store fails for half an hour
    interval: 1m
    input_series:
      - {series: 'katomic_archive_lag_seconds{job="katomic",instance="a"}', values: '0+60x30 0x10'}
      - {series: 'katomic_archive_blocked{job="katomic",instance="a",reason="store"}', values: '0 1x29 0x10'}
      - {series: 'katomic_archive_blocked{job="katomic",instance="a",reason="copy"}', values: '0x41'}
      - {series: 'katomic_store_requests_total{job="katomic",instance="a",operation="put",result="error"}', values: '0+6x30 180x10'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 10m, exp_samples: []}
      - expr: *jobs
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="KatomicArchiveBlocked",job="katomic"}', value: 1}
          - {labels: '{alertname="KatomicStoreErrors",job="katomic"}', value: 1}
      - expr: *jobs
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="KatomicArchiveBehind",job="katomic"}', value: 1}
          - {labels: '{alertname="KatomicArchiveBlocked",job="katomic"}', value: 1}
          - {labels: '{alertname="KatomicStoreErrors",job="katomic"}', value: 1}
      - {expr: *jobs, eval_time: 37m, exp_samples: []}
  - name: the store lacks evicted records for five minutes
    interval: 1m
    input_series:
      - {series: 'katomic_archive_missing_records{job="katomic",instance="a"}', values: '0 950x4 0x3'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 2m, exp_samples: []}
      - expr: *jobs
        eval_time: 4m
        exp_samples: [{labels: '{alertname="KatomicStoreMissingRecords",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 7m, exp_samples: []}
  - name: retention stays paused after a restore
    interval: 5m
    input_series:
      - {series: 'katomic_retention_paused{job="katomic",instance="a"}', values: '1x84 0x5'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 359m, exp_samples: []}
      - expr: *jobs
        eval_time: 361m
        exp_samples: [{labels: '{alertname="KatomicRetentionPaused",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 430m, exp_samples: []}

  # ---- the link ---------------------------------------------------------------------------------------------------------------
  - name: the first copy of a link takes long
    interval: 1m
    input_series:
      - {series: 'katomic_link_lag_records{job="katomic",instance="a"}', values: '9000000-100000x60'}
      - {series: 'katomic_link_round_age_seconds{job="katomic",instance="a"}', values: '0+60x60'}
      - {series: 'katomic_link_stopped_partitions{job="katomic",instance="a"}', values: '0x60'}
    promql_expr_test:
      - {expr: *firing, eval_time: 50m, exp_samples: []}
  - name: a partition of the link stops
    interval: 1m
    input_series:
      - {series: 'katomic_link_lag_records{job="katomic",instance="a"}', values: '0+20000x30'}
      - {series: 'katomic_link_round_age_seconds{job="katomic",instance="a"}', values: '0+60x30'}
      - {series: 'katomic_link_stopped_partitions{job="katomic",instance="a"}', values: '0 1x29'}
    promql_expr_test:
      - {expr: *firing, eval_time: 2m, exp_samples: []}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="KatomicLinkStopped",severity="critical"}', value: 1}
          - {labels: '{alertname="KatomicLinkOffsetsOld",severity="warning"}', value: 1}
          - {labels: '{alertname="KatomicLinkFallingBehind",severity="warning"}', value: 1}

  # ---- queues -----------------------------------------------------------------------------------------------------------------
  - name: a busy group always owes letters, and then for a while writes none
    interval: 1m
    input_series:
      - {series: 'katomic_share_owed_letters{job="katomic",instance="a",group="g"}', values: '3x50'}
      - {series: 'katomic_share_letters_total{job="katomic",instance="a",group="g"}', values: '0+9x20 180x10 200+9x18'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 28m, exp_samples: []}
      - expr: *jobs
        eval_time: 31m
        exp_samples: [{labels: '{alertname="KatomicDeadLettersWait",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 34m, exp_samples: []}
  - name: a queue is idle, then works with a backlog, then stops; the leader changes meanwhile
    interval: 1m
    input_series:
      - {series: 'katomic_share_lag{job="katomic",instance="a",group="g"}', values: '0x29 50x39 stale'}
      - {series: 'katomic_share_settled_total{job="katomic",instance="a",group="g",cause="accepted"}', values: '0x29 1+1x29 30x9 stale'}
      - {series: 'katomic_share_settled_total{job="katomic",instance="a",group="g",cause="rejected"}', values: '0x69 stale'}
      - {series: 'katomic_share_lag{job="katomic",instance="b",group="g"}', values: '_x70 50x20'}
      - {series: 'katomic_share_settled_total{job="katomic",instance="b",group="g",cause="accepted"}', values: '_x70 30x14 31+1x5'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 29m, exp_samples: []}
      - {expr: *jobs, eval_time: 59m, exp_samples: []}
      - {expr: *jobs, eval_time: 76m, exp_samples: []}
      - expr: *jobs
        eval_time: 82m
        exp_samples: [{labels: '{alertname="KatomicQueueStuck",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 87m, exp_samples: []}
  - name: an old loss is no news under a new leader, but one at a leader change is
    interval: 1m
    input_series:
      - {series: 'katomic_share_lost_records_total{job="katomic",instance="a",group="g"}', values: '7x9 stale'}
      - {series: 'katomic_share_lost_records_total{job="katomic",instance="b",group="g"}', values: '_x10 7x9 stale'}
      - {series: 'katomic_share_lost_records_total{job="katomic",instance="c",group="g"}', values: '_x20 9x70'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 15m, exp_samples: []}
      - expr: *jobs
        eval_time: 21m
        exp_samples: [{labels: '{alertname="KatomicQueueRecordsLost",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 85m, exp_samples: []}
  - name: jobs that are dropped without dead letters alert for an hour
    interval: 1m
    input_series:
      - {series: 'katomic_share_dropped_records_total{job="katomic",instance="a",group="g"}', values: '0x19 20x70'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 15m, exp_samples: []}
      - expr: *jobs
        eval_time: 21m
        exp_samples: [{labels: '{alertname="KatomicQueueRecordsDropped",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 85m, exp_samples: []}
  - name: each part of the memory of share groups has its own limit
    interval: 1m
    input_series:
      - {series: 'katomic_share_memory_bytes{job="katomic",instance="a",part="leader"}', values: '200000000x20'}
      - {series: 'katomic_share_memory_bytes{job="katomic",instance="a",part="state"}', values: '200000000x9 220000000x10'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 14m, exp_samples: []}
      - expr: *jobs
        eval_time: 16m
        exp_samples: [{labels: '{alertname="KatomicQueueMemoryHigh",job="katomic"}', value: 1}]
  - name: a budget warns above four fifths, and a refused transactional id pages
    interval: 1m
    input_series:
      - {series: 'katomic_state_budget_limit{job="katomic",instance="a",budget="transactional_ids"}', values: '100x30'}
      - {series: 'katomic_state_budget_used{job="katomic",instance="a",budget="transactional_ids"}', values: '80x9 81x9 5x10'}
      - {series: 'katomic_txn_ids_refused_total{job="katomic",instance="a"}', values: '0x19 1x10'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 14m, exp_samples: []}
      - expr: *jobs
        eval_time: 16m
        exp_samples: [{labels: '{alertname="KatomicStateBudgetHigh",job="katomic"}', value: 1}]
      - expr: *jobs
        eval_time: 22m
        exp_samples: [{labels: '{alertname="KatomicTransactionalIdsRefused",job="katomic"}', value: 1}]
  # ---- reads ------------------------------------------------------------------------------------------------------------------
  - name: a follower that is mostly stale warns, and one that catches up after a restart does not
    interval: 1m
    input_series:
      - {series: 'katomic_follower_stale{job="katomic",instance="b"}', values: '0x9 1x2 0x9 1x3 0 1x3 0 1x3 0x10'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 15m, exp_samples: []}
      - expr: *jobs
        eval_time: 33m
        exp_samples: [{labels: '{alertname="KatomicFollowerStale",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 43m, exp_samples: []}
  - name: one client that keeps returning without a record warns, and many that return once do not
    interval: 1m
    input_series:
      - {series: 'katomic_reader_moves_total{job="katomic",instance="a",reason="no_progress"}', values: '0x4 50x29 51x5 52x5 53x5 54x5 55x20'}
      - {series: 'katomic_reader_moves_total{job="katomic",instance="a",reason="network_full"}', values: '0+9x80'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 14m, exp_samples: []}
      - {expr: *jobs, eval_time: 30m, exp_samples: []}
      - expr: *jobs
        eval_time: 58m
        exp_samples: [{labels: '{alertname="KatomicClientsCannotReachFollowers",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 75m, exp_samples: []}
  - name: a full network warns after half an hour, on all nodes or on the leader, but not on one follower
    interval: 1m
    input_series:
      - {series: 'katomic_raft_is_leader{job="katomic",instance="a"}', values: '1x150'}
      - {series: 'katomic_raft_is_leader{job="katomic",instance="b"}', values: '0x150'}
      - {series: 'katomic_network_full{job="katomic",instance="a"}', values: '1x99 0x50'}
      - {series: 'katomic_network_full{job="katomic",instance="b"}', values: '1x49 0x49 1x50'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 29m, exp_samples: []}
      - expr: *jobs
        eval_time: 40m
        exp_samples: [{labels: '{alertname="KatomicNetworkFullOnAllNodes",job="katomic"}', value: 1}]
      - expr: *jobs
        eval_time: 90m
        exp_samples: [{labels: '{alertname="KatomicNetworkFullOnLeader",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 145m, exp_samples: []}
  - name: a relay that has stood for five minutes alerts, but not one that keeps up, nor another group
    interval: 1m
    input_series:
      - series: 'redpanda_kafka_consumer_group_committed_offset{job="katomic",redpanda_group="katomic-relay-r",redpanda_topic="katomic-relay"}'
        values: '0+60x20 1200x9 1860+60x10'
      - series: 'redpanda_kafka_consumer_group_committed_offset{job="katomic",redpanda_group="g",redpanda_topic="orders"}'
        values: '0+1x41'
      - series: 'redpanda_kafka_consumer_group_committed_offset{job="katomic",redpanda_group="all-topics",redpanda_topic="katomic-relay"}'
        values: '0x41'
    promql_expr_test:
      - {expr: *jobs, eval_time: 24m, exp_samples: []}
      - expr: *jobs
        eval_time: 27m
        exp_samples: [{labels: '{alertname="KatomicRelayBehind",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 33m, exp_samples: []}
  - name: rows that a relay sets aside alert for an hour, and a new leader's old count does not
    interval: 1m
    input_series:
      - {series: 'katomic_relay_dead_letters_total{job="katomic",instance="a",relay="r"}', values: '3x9 stale'}
      - {series: 'katomic_relay_dead_letters_total{job="katomic",instance="b",relay="r"}', values: '_x10 3x9 5x70'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 19m, exp_samples: []}
      - expr: *jobs
        eval_time: 70m
        exp_samples: [{labels: '{alertname="KatomicRelayRowsSetAside",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 85m, exp_samples: []}
  - name: a stopped relay alerts at once and through a leader change, but not one that waits or has no report
    interval: 1m
    input_series:
      - {series: 'katomic_relay_state{job="katomic",instance="a",relay="r",state="running",cause=""}', values: '1x9 stale'}
      - {series: 'katomic_relay_state{job="katomic",instance="a",relay="r",state="stopped",cause="bad_row"}', values: '_x10 1x4 stale'}
      - {series: 'katomic_relay_state{job="katomic",instance="b",relay="r",state="stopped",cause="bad_row"}', values: '_x16 1x3 stale'}
      - {series: 'katomic_relay_state{job="katomic",instance="a",relay="w",state="waiting",cause="standby"}', values: '1x25'}
      - {series: 'katomic_relay_state{job="katomic",instance="a",relay="u",state="unknown",cause=""}', values: '1x25'}
    promql_expr_test:
      - {expr: *jobs, eval_time: 9m, exp_samples: []}
      - expr: *jobs
        eval_time: 10m
        exp_samples: [{labels: '{alertname="KatomicRelayStopped",job="katomic"}', value: 1}]
      - expr: *jobs
        eval_time: 15m30s
        exp_samples: [{labels: '{alertname="KatomicRelayStopped",job="katomic"}', value: 1}]
      - {expr: *jobs, eval_time: 23m, exp_samples: []}

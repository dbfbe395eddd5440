# Prometheus alert rules: outbox workers whose records and offsets should be one entry, and deduplicated topics.
# docs/reference/fused.md and docs/reference/deduplication.md tell what the metrics mean.
groups:
  - name: katomic-outbox
    rules:
      - alert: KatomicRelayBehind
        # A relay's offset is the time of its last relayed transaction. Markers keep it current while the table is idle.
        expr: >-
          time() - max by (job, redpanda_group) (
            redpanda_kafka_consumer_group_committed_offset{redpanda_topic="katomic-relay",redpanda_group=~"katomic-relay-.+"}) > 120
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "The relay {{ $labels.redpanda_group }} of {{ $labels.job }} is {{ $value | humanizeDuration }} behind its database"
          description: >-
            Its rows do not reach their topics, and PostgreSQL keeps its log for them until its disk is full or it invalidates the
            slot. `katomic relay status NAME` says why it has stopped or waits; NAME is the group's name without katomic-relay-. If
            the relay was retired, drop its slot and delete this group. docs/relay.md has the steps.
      - alert: KatomicRelayStopped
        # Looking back keeps it firing through a leader change, and while a supervisor starts the relay again and again.
        expr: max by (job, relay, cause) (max_over_time(katomic_relay_state{state="stopped"}[2m]))
        labels:
          severity: critical
        annotations:
          summary: "The relay {{ $labels.relay }} of {{ $labels.job }} has stopped: {{ $labels.cause }}"
          description: >-
            It does not go on by itself. Its rows do not reach their topics, and PostgreSQL keeps its log for them.
            `katomic relay status NAME` gives the cause in words, and docs/relay.md has the steps for each.
      - alert: KatomicRelayRowsSetAside
        # Only the leader has the series, and a new leader goes on with the same count.
        expr: >-
          max by (job, relay) (katomic_relay_dead_letters_total)
          - min by (job, relay) (min_over_time(katomic_relay_dead_letters_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: "The relay {{ $labels.relay }} of {{ $labels.job }} set {{ $value }} bad rows aside in the last hour"
          description: >-
            An operator has let it pass them with `init --set-aside`, so they are not in their topics. The topic
            katomic-relay-{{ $labels.relay }}-dead-letters has each with its cause, and only the cause for a row above 98 MiB.
            Correct the rows, and insert them again.
      - alert: KatomicDedupeKeysForgottenEarly
        # Every node counts the same keys. The middle one: a node that replays its log after a restart counts old ones again.
        expr: quantile by (job) (0.5, increase(katomic_dedupe_forgotten_early_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} forgot {{ $value | humanize }} keys of deduplicated topics before their window had passed"
          description: >-
            In the last ten minutes. A duplicate of their records is stored if it comes now. A partition remembers 1,000,000 keys, and all
            together 4,000,000, in equal shares: records per second times katomic.dedupe.window.ms must stay below that. Lower the window to
            the time within which workers replay.
      - alert: KatomicAtomicReceiptsEvicted
        expr: quantile by (job) (0.5, increase(katomic_atomic_receipts_evicted_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} dropped {{ $value | humanize }} receipts of atomic writes before they expired"
          description: >-
            In the last ten minutes. A request that is repeated after its receipt is gone is written again. Receipts have 128 MiB, and
            each lasts at least 60 s. Make sure that clients retry within that time, and lower katomic.atomic.receipt.ms.
      - alert: KatomicOutboxCommitsLate
        expr: >-
          sum by (job) (rate(katomic_outbox_flushes_total[5m]))
          / (sum by (job) (rate(katomic_outbox_flushes_total[5m])) + sum by (job) (rate(katomic_outbox_fused_commits_total[5m]))) > 0.01
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of what outbox workers on {{ $labels.job }} write goes without its offsets"
          description: >-
            Nothing is lost, but a worker that ends before it commits produces such a batch again, and readers see it twice. The commit does
            not come within outbox.fused.flush.ms of the first record: look at what workers do between the two, or raise the setting on
            all nodes. Or workers die in between, or two of them have one client.id: the leader's log names those.
      - alert: KatomicOutboxWorkersEvicted
        # One for each worker is normal when the leader changes, and when it ended in the middle of a batch.
        expr: sum by (job) (rate(katomic_outbox_evictions_total[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Outbox workers on {{ $labels.job }} have to begin anew again and again"
          description: >-
            Their commits are answered UNKNOWN_MEMBER_ID, as what they had produced may be gone, and they produce it again. If
            KatomicLeaderChanges fires, too, begin there. If not, workers die or lose their session in the middle of a batch, or die of
            the answer instead of beginning anew. The leader's log names them.

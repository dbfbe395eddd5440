# Prometheus alert rules for share groups (docs/queues.md). Only the leader has their metrics, and a new leader continues
# the counters; `by (job, group)` keeps an alert together when another node leads.
groups:
  - name: katomic-queues
    rules:
      - alert: KatomicDeadLettersWait
        expr: >-
          max by (job, group) (katomic_share_owed_letters) > 0
          and max by (job, group) (increase(katomic_share_letters_total[5m])) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} dead letters of {{ $labels.group }} cannot be written"
          description: >-
            `katomic group describe` says what is wrong with the dead-letter topic; otherwise the leader's disk may be full.
            The letters are written once that is repaired. They count against share.partition.max.record.locks, at which
            the queue stops.
      - alert: KatomicQueueRecordsLost
        # `increase` would miss a loss between the last scrape of one leader and the first of the next.
        expr: >-
          max by (job, group) (katomic_share_lost_records_total)
          - min by (job, group) (min_over_time(katomic_share_lost_records_total[1h])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} records were deleted in the last hour before {{ $labels.group }} settled them"
          description: >-
            Retention or DeleteRecords has passed them, and they get no dead letters. Raise the topic's retention, and add
            workers. Delete the group if it is no longer used.
      - alert: KatomicQueueRecordsDropped
        expr: >-
          max by (job, group) (katomic_share_dropped_records_total)
          - min by (job, group) (min_over_time(katomic_share_dropped_records_total[1h])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.group }} dropped {{ $value }} records in the last hour, without dead letters"
          description: >-
            Workers have rejected them, or their last attempts have failed. The leader's log has their offsets, and they stay
            in their topic until retention. Set errors.deadletterqueue.topic.name to keep such records, and
            katomic.share.retry.backoff.ms to outlast an outage.
      - alert: KatomicQueueStuck
        expr: >-
          max by (job, group) (katomic_share_lag) > 0
          and max by (job, group) (increase(katomic_share_settled_total[5m])) == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.group }} has {{ $value }} open records, and has settled none for 15 minutes"
          description: >-
            Run `katomic group describe`. Without members, start workers. If records are locked or backing off, the workers
            hang or fail: read their logs. Owed letters stop a queue too, and so does an open transaction under
            read_committed (`katomic txn list --open-for 60`).
      - alert: KatomicQueueMemoryHigh
        expr: max by (job, part) (katomic_share_memory_bytes) / (256 * 1024 * 1024) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Share groups of {{ $labels.job }} use {{ $value | humanizePercentage }} of their {{ $labels.part }} memory"
          description: >-
            At 256 MiB, new groups, queues and members are refused. For the state, delete unused share groups and reset their
            settings. For the leader, run fewer members, or subscribe them to fewer partitions.

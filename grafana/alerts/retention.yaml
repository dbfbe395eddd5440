# Prometheus alert rules: records that expire before their consumers have committed them.
# docs/retention.md tells what the metrics mean. Only the leader has them; `by (job, group)` keeps an alert together when
# another node leads.
groups:
  - name: katomic-retention
    rules:
      - alert: KatomicRetentionWindowHalfGone
        expr: min by (job, group) (katomic_group_retention_min_ratio) < 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.group }} has half of the retention window left, or less"
          description: >-
            The oldest record that the group has not committed may be deleted when {{ $value | humanizePercentage }} more of
            retention.ms or retention.bytes has passed. GET /v1/groups/retention?group={{ $labels.group }} on the leader
            tells which partition, and when. Bring the consumer back, or raise the topic's retention.
      - alert: KatomicRetentionWindowClosing
        expr: min by (job, group) (katomic_group_retention_min_ratio) < 0.1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.group }} is about to lose records that it has not committed"
          description: >-
            Less than a tenth of retention.ms or retention.bytes is left for the oldest record that the group has not
            committed. Raise the topic's retention now: it takes effect at once, and what is deleted does not come back.
      - alert: KatomicRetentionBySizeWithinTheHour
        expr: min by (job, group) (predict_linear(katomic_group_retention_min_bytes[30m], 3600)) < 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.group }} loses records within the hour at the rate at which its topics are written"
          description: >-
            In an hour {{ $value | humanize1024 }}B will be left until retention.bytes removes the oldest record that the group
            has not committed: it goes before. Raise retention.bytes, or bring the consumer back.
      - alert: KatomicRecordsExpiredUnread
        expr: max by (job, group) (katomic_group_retention_lost_records) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} records were deleted before {{ $labels.group }} committed them"
          description: >-
            The group's committed offset lies in front of the log's start. A consumer that comes back goes by auto.offset.reset:
            earliest skips what is gone, none and error stop. GET /v1/groups/retention?group={{ $labels.group }} tells
            which partitions, and how many records.

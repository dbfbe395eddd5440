# Prometheus alert rules for a link to another cluster. Its metrics are 0 without one, and after its promotion.
groups:
  - name: katomic-link
    rules:
      - alert: KatomicLinkStopped
        expr: max by (job) (katomic_link_stopped_partitions) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The link of {{ $labels.job }} has stopped copying {{ $value }} partitions"
          description: >-
            No group offsets are copied meanwhile, and the link cannot be promoted. `katomic link status` names the partitions,
            the reason and the remedy.
      - alert: KatomicLinkOffsetsOld
        # No round ends during the first copy, so this waits while the lag is shrinking.
        expr: >-
          max by (job) (katomic_link_round_age_seconds) > 300
          and min by (job) (deriv(katomic_link_lag_records[5m])) >= 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The group offsets that the link of {{ $labels.job }} has copied are {{ $value | humanizeDuration }} old"
          description: >-
            After a forced promotion, consumers would repeat that much. The link is paused, cannot reach its source, or waits for a
            transaction that is open there. `katomic link status` tells which.
      - alert: KatomicLinkFallingBehind
        expr: >-
          max by (job) (katomic_link_lag_records) > 100000
          and max by (job) (deriv(katomic_link_lag_records[10m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The link of {{ $labels.job }} is {{ $value | humanize }} records behind, and the lag is growing"
          description: >-
            The source is written faster than the link copies. Look at its quotas, at the network, and at this cluster's disks.
            Records that the source's retention deletes first are lost to the mirror.

# Prometheus alert rules: disks, the replicated log, checkpoints.
groups:
  - name: katomic-storage
    rules:
      - alert: KatomicDiskFull
        expr: >-
          redpanda_storage_disk_free_bytes < 1073741824
          or redpanda_storage_disk_free_bytes and redpanda_storage_disk_free_space_alert == 2
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left"
          description: >-
            With less than katomic.disk.free.bytes.min (512 MiB with --mode production) a node stores no more records. Without a majority
            that has space, nobody can write. Now: lower retention.ms or retention.bytes of the largest topics (dashboard Raft & storage, Size of topics);
            space comes back within five minutes. Or enlarge the volume. Do not delete files of the data directory.
      - alert: KatomicDiskLow
        expr: redpanda_storage_disk_free_bytes and redpanda_storage_disk_free_space_alert >= 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left"
          description: >-
            Less than 5 GiB, or than twice katomic.disk.free.bytes.min. Every node holds every topic, so the others will follow: lower the retention of the largest topics, or
            give all nodes more room.
      - alert: KatomicDiskFullSoon
        expr: predict_linear(redpanda_storage_disk_free_bytes[1h], 1800) < 1073741824
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has a full disk within half an hour"
          description: >-
            At the rate of the last hour. Who writes so much? Dashboard Clients & groups, Bytes produced. Then do what KatomicDiskFull
            says, while there is time.
      - alert: KatomicFsyncSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(katomic_raft_fsync_latency_seconds_bucket[5m]))) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "One fsync in a hundred takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: >-
            Every write waits for the fsync of a majority. One slow node costs nothing but its vote; if it leads, move the leadership
            (`katomic cluster transfer`). Look for other users of the disk, a volume at its IOPS limit, or a disk that dies.
      - alert: KatomicApplyBehind
        expr: katomic_raft_commit_index - katomic_raft_applied_index > 10000
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} committed entries still to apply"
          description: >-
            Its CPU or its disk cannot keep up. On the leader answers wait for it: move the leadership (`katomic cluster transfer`). After
            a restart it is normal for as long as the node replays its log.
      - alert: KatomicCheckpointOld
        # Without writes there is nothing to take one of.
        expr: >-
          time() - katomic_raft_snapshot_last_success_timestamp_seconds > 86400
          and delta(katomic_raft_applied_index[1h]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} took its last checkpoint {{ $value | humanizeDuration }} ago"
          description: >-
            One is due every minute in which something is written. The node's log says why it fails ("no checkpoint; the log is kept").
            Until it works again the replicated log grows, and a restart takes longer.
      - alert: KatomicSegmentDamaged
        expr: katomic_segments_damaged > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot repair {{ $value }} damaged segments"
          description: >-
            No reachable replica has an intact copy, and consumers of this node stop at the damaged batches. The node's log names the topic,
            partition, offset and file, and what each replica answered. Start the nodes that are down.
            See docs/reference/integrity.md.
      - alert: KatomicSegmentDamageFound
        # The second part catches damage that was found before the first scrape of a process.
        expr: >-
          increase(katomic_segments_damage_found_total[1h]) > 0
          or katomic_segments_damage_found_total > 0 unless katomic_segments_damage_found_total offset 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} found a damaged segment within the last hour"
          description: >-
            The node repairs it from another replica. Check its disk and memory, and replace the node if this happens again.

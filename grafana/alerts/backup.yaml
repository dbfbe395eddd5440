# Prometheus alert rules: the continuous backup, tiered storage, and the object store. Without a store, none fires.
groups:
  - name: katomic-backup
    rules:
      - alert: KatomicBackupBehind
        # By job, so that a leader change does not restart the wait.
        expr: max by (job) (katomic_backup_age_seconds) > 60
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "A restore of {{ $labels.job }} would lose the last {{ $value | humanizeDuration }}"
          description: >-
            The leader cannot upload its log, or has not finished a base. Its log says why. Check the store, the credentials and
            the leader's bandwidth. The backup catches up by itself while the missing log fits into katomic.log.retained.bytes.
      - alert: KatomicBackupGap
        # The second part catches a gap that was counted before the first scrape of a process.
        expr: >-
          increase(katomic_backup_gaps_total[1h]) > 0
          or katomic_backup_gaps_total > 0 unless katomic_backup_gaps_total offset 1h
        labels:
          severity: warning
        annotations:
          summary: "The backup of {{ $labels.job }} got a gap within the last hour"
          description: >-
            The store has lost log entries or never got them, so the moments from there to the next base cannot be restored.
            The leader starts that base by itself, and `katomic backup list` shows the ranges. Raise katomic.log.retained.bytes to
            outlast longer outages of the store.
      - alert: KatomicBackupOnSomeNodesOnly
        expr: >-
          count by (job) (katomic_raft_term) - sum by (job) (katomic_backup_enabled) > 0
          and sum by (job) (katomic_backup_enabled) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The backup is off on {{ $value }} of the nodes of {{ $labels.job }}"
          description: >-
            Only the leader uploads, so the backup stops whenever one of these nodes leads. Give all nodes the same
            katomic.backup.retention.ms and katomic.store.url, and restart those that differ.
      - alert: KatomicArchiveBehind
        expr: max by (job) (katomic_archive_lag_seconds) > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A sealed segment of {{ $labels.job }} has waited {{ $value | humanizeDuration }} for its upload"
          description: >-
            Only archived segments leave the disks, so they fill up. If katomic_archive_pending_bytes falls, the leader is working
            off a backlog. Otherwise check the store, the leader's bandwidth and remote.log.manager.copy.max.bytes.per.second.
      - alert: KatomicArchiveBlocked
        expr: max by (job, reason) (katomic_archive_blocked) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Archiving in {{ $labels.job }} is blocked: {{ $labels.reason }}"
          description: >-
            `katomic cluster status` has the details. member: a node has no store, or another one. store: the store lacks evicted
            segments. missing: a node does not find segments there that it should evict. folder: the store is not mounted. space:
            segments do not fit back on a disk. copy: the prefix has a second history. limit: there are a million archived
            segments. level: the feature level is 0. docs/reference/tiered-storage.md says what to do for each.
      - alert: KatomicStoreMissingRecords
        expr: max by (job) (katomic_archive_missing_records) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The store of {{ $labels.job }} lacks {{ $value }} records that no node has"
          description: >-
            Consumers stall at them, and the backup may not restore. `katomic cluster status` names the topics and offsets. Bring
            the objects back, and remove any lifecycle rule. If they are lost, delete the records up to the last missing one.
      - alert: KatomicStoreErrors
        expr: sum by (job, instance) (increase(katomic_store_requests_total{result="error"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Requests of {{ $labels.instance }} to the object store keep failing"
          description: >-
            The node's log has the store's answer. Check the endpoint, the credentials and their rights, and the free space of a
            folder. Writes and reads of local records go on. Uploads, eviction and reads of evicted records may wait.
      - alert: KatomicRetentionPaused
        expr: max by (job) (katomic_retention_paused) > 0
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: "Retention in {{ $labels.job }} has been paused for six hours"
          description: >-
            A restore pauses retention, compaction and expiry, so the topics only grow. Raise the retention of what must stay, and
            then run `katomic backup resume`.

# Prometheus alert rules: what clients feel, and consumers that fall behind.
groups:
  - name: katomic-clients
    rules:
      - alert: KatomicRequestErrors
        # Without the errors that are steps of the protocol: a member joins, a group rebalances, a topic is looked for or is made.
        expr: >-
          sum by (job) (rate(katomic_api_errors_total{error!~"MemberIdRequired|RebalanceInProgress|UnknownTopicOrPartition|TopicAlreadyExists"}[5m]))
          / sum by (job) (rate(redpanda_rpc_request_latency_seconds_count{redpanda_server="kafka"}[5m])) > 0.01
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} are answered with an error"
          description: >-
            Dashboard Clients & groups, Errors by API, tells which. NotLeaderOrFollower and NotCoordinator for minutes: a client that does
            not reach the leader's advertised address. ProducerFenced: two instances with one transactional.id. OffsetOutOfRange: a
            consumer whose records have expired.
      - alert: KatomicRequestsSlow
        # The wait of a fetch for new records is not in it, so an idle consumer is not slow.
        expr: >-
          histogram_quantile(0.95, sum by (job, redpanda_request, le)
          (rate(redpanda_kafka_request_latency_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "One {{ $labels.redpanda_request }} request in twenty takes {{ $value | humanizeDuration }} or more"
          description: >-
            Produce: look at fsync first, then at the wait for the log and the leader's CPU (dashboard Raft & storage). Consume: somebody
            reads old records from a slow disk; see who is far behind on the dashboard Clients & groups.
      - alert: KatomicCommitsSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, le)
          (rate(katomic_txn_commit_latency_seconds_bucket{result="committed"}[5m]))) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "One transaction in a hundred takes {{ $value | humanizeDuration }} or more to commit"
          description: >-
            A commit is one append to the log of a majority. Look at fsync first, then at the wait for the log and the leader's CPU
            (dashboard Raft & storage), and at the size of the transactions (dashboard Transactions & outbox).
      - alert: KatomicTransactionOpenLong
        # Half of transaction.max.timeout.ms, which is 15 minutes unless it was set.
        expr: max by (job) (katomic_txn_oldest_open_seconds) > 450
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A transaction on {{ $labels.job }} has been open for {{ $value | humanizeDuration }}"
          description: >-
            Its producer is stuck or gone. It holds memory on the leader, and consumers of its send-order partitions wait for it.
            `kafka-transactions.sh list` and `describe` tell whose it is. It ends by itself at the producer's transaction.timeout.ms, or when a
            producer with the same transactional.id starts.
      - alert: KatomicTransactionsLost
        # Only the aborts show a loss under `memory` staging, or on a single node in development mode. After a power cut,
        # a counter may have risen before its first scrape, so on a node that has just started any value counts.
        expr: >-
          max by (job) (
            increase(katomic_txn_lost_total[1h]) > 0
            or increase(katomic_txn_broker_aborts_total{cause=~"leader_lost|restartable_id_fenced"}[1h]) > 0
            or ((katomic_txn_lost_total > 0 or katomic_txn_broker_aborts_total{cause=~"leader_lost|restartable_id_fenced"} > 0)
              and on (job, instance) redpanda_application_uptime_seconds_total < 3600))
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has lost open transactions with a leader in the last hour"
          description: >-
            Several nodes failed at once, the disks were full, or the leader had no standby. No committed transaction is lost, but an
            application that does not repeat an aborted one has lost its records. The leader's log names the transactional ids, with the
            cause leader_lost, restartable_id_fenced or disk_full. Check their output. Under `auto` staging, list such applications' ids in katomic.txn.logged.id.prefixes.
      - alert: KatomicProducerStuck
        # The node has already waited 10 s.
        expr: katomic_txn_stuck_producers > 0
        labels:
          severity: critical
        annotations:
          summary: "Producers at {{ $labels.instance }} that have not aborted a failed transaction: {{ $value }}"
          description: >-
            Their applications may be dropping records while their lag stays 0. `katomic txn list`, and that node's status page and log, name them.
            Restart each, and check its output for lost records. Make it abort and repeat a failed transaction, or list its id in
            katomic.txn.logged.id.prefixes. This alert also ends when an idle connection closes, which is no recovery.
      - alert: KatomicManyAbortedTransactions
        # Three quarters of the limit.
        expr: max by (job) (katomic_txn_aborted_rows) > 786432
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} lists {{ $value | humanize }} aborted transactions in send-order partitions"
          description: >-
            At 1,048,576, partitions with more than 1,024 of them fall back to commit order, and their sends get no offsets.
            Find the producer that aborts with `katomic txn list`, or shorten its topics' retention.
      - alert: KatomicStateBudgetHigh
        expr: max by (job, budget) (katomic_state_budget_used / katomic_state_budget_limit) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} uses {{ $value | humanizePercentage }} of its budget {{ $labels.budget }}"
          description: >-
            Look for clients that take a new producer, transactional id or group for each piece of work (`katomic txn list`,
            `katomic group list`). "State and its budgets" in docs/reference/operations.md says what happens at each
            limit.
      - alert: KatomicTransactionalIdsRefused
        expr: sum by (job) (increase(katomic_txn_ids_refused_total[10m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} refuses new transactional ids"
          description: >-
            The ids of the last day fill their budget, so a producer with a new id cannot start. Raise katomic.txn.ids.max for
            the cluster if the nodes have the memory, or lower transactional.id.expiration.ms.
      - alert: KatomicConsumerFallsBehind
        # A thousand records: a consumer that reads in batches is always a little behind, now more, now less.
        expr: >-
          deriv(katomic:consumer_group_lag_records:max[15m]) > 0
          and min_over_time(katomic:consumer_group_lag_records:max[15m]) > 1000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.redpanda_group }} falls behind by {{ $value | humanize }} records a second"
          description: >-
            And has done so for half an hour. Does the group have all its members, and do their offsets move (dashboard Clients & groups)? If
            they do, it needs more of them, and as many partitions. If not, look at the consumers' logs. KatomicRetentionWindowClosing
            tells when records are about to be lost.
  - name: katomic-records
    rules:
      # Only the leader has a group's lag: this series goes on when another node leads.
      - record: katomic:consumer_group_lag_records:max
        expr: max by (job, redpanda_group) (redpanda_kafka_consumer_group_lag_sum)

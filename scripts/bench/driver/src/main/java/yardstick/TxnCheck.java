package yardstick;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListConsumerGroupOffsetsOptions;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;

/**
 * Compares what a read_committed consumer sees with the producers' ledgers. Committed records must appear exactly
 * once, aborted records never, and the offsets must be those of the last committed transaction.
 */
final class TxnCheck {
    /** A commit may return before it is visible. The reader waits this long for the next record. */
    private static final long PATIENCE_NANOS = TimeUnit.SECONDS.toNanos(60);

    private final Target target;
    private final Admin admin;
    private final List<TxnLedger> ledgers;
    private final int recordsPerTransaction;
    /** The records seen from each producer, numbered consecutively across its transactions. */
    private final List<BitSet> seen;
    private long duplicates;
    private long strangers;

    TxnCheck(Target target, Admin admin, List<TxnLedger> ledgers, int recordsPerTransaction) {
        this.target = target;
        this.admin = admin;
        this.ledgers = ledgers;
        this.recordsPerTransaction = recordsPerTransaction;
        this.seen = ledgers.stream().map(ledger -> new BitSet()).toList();
    }

    /** Adds each violation to the result. {@code source} is null if no offsets were sent. */
    void run(Result result, List<TopicPartition> partitions, String source, String group) throws Exception {
        result.checked();
        if (!readAll(partitions)) {
            result.problem("a read_committed reader did not reach the end of the log");
        }
        long missing = 0;
        long leaked = 0;
        long torn = 0;
        for (int i = 0; i < ledgers.size(); i++) {
            TxnLedger ledger = ledgers.get(i);
            for (int transaction = 0; transaction < ledger.transactions; transaction++) {
                int first = transaction * recordsPerTransaction;
                int visible = seen.get(i).get(first, first + recordsPerTransaction).cardinality();
                if (ledger.committed.get(transaction)) {
                    missing += recordsPerTransaction - visible;
                } else if (ledger.aborted.get(transaction)) {
                    leaked += visible;
                } else if (visible != 0 && visible != recordsPerTransaction) {
                    torn++;
                }
            }
        }
        result.count("visible_records", seen.stream().mapToLong(BitSet::cardinality).sum());
        result.complain(missing, "records of committed transactions are missing")
            .complain(leaked, "records of aborted transactions are visible")
            .complain(torn, "transactions are visible in part")
            .complain(duplicates, "records are there twice")
            .complain(strangers, "records were never sent");
        if (source != null) {
            result.complain(wrongOffsets(source, group), "committed offsets are not those of the last committed transaction");
        }
    }

    /** Reads up to the read_uncommitted end offsets. Returns false if it does not reach them in time. */
    private boolean readAll(List<TopicPartition> partitions) throws Exception {
        Map<TopicPartition, Long> ends = admin
            .listOffsets(partitions.stream().collect(Collectors.toMap(partition -> partition, partition -> OffsetSpec.latest())))
            .all().get().entrySet().stream()
            .collect(Collectors.toMap(Map.Entry::getKey, entry -> entry.getValue().offset()));
        long lastProgress = System.nanoTime();
        try (KafkaConsumer<byte[], byte[]> consumer = target.consumer(Map.of(ConsumerConfig.ISOLATION_LEVEL_CONFIG, "read_committed"))) {
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                var records = consumer.poll(Duration.ofMillis(200));
                if (!records.isEmpty()) {
                    lastProgress = System.nanoTime();
                    records.forEach(this::note);
                } else if (System.nanoTime() - lastProgress > PATIENCE_NANOS) {
                    return false;
                }
            }
        }
        return true;
    }

    private void note(ConsumerRecord<byte[], byte[]> record) {
        ByteBuffer header = ByteBuffer.wrap(record.value());
        int producer = header.getInt();
        int transaction = header.getInt();
        int number = header.getInt();
        if (producer < 0 || producer >= ledgers.size() || transaction < 0 || transaction >= ledgers.get(producer).transactions
            || number < 0 || number >= recordsPerTransaction) {
            strangers++;
            return;
        }
        BitSet records = seen.get(producer);
        int position = transaction * recordsPerTransaction + number;
        if (records.get(position)) {
            duplicates++;
        }
        records.set(position);
    }

    private long wrongOffsets(String source, String group) throws Exception {
        Map<TopicPartition, OffsetAndMetadata> found = admin
            .listConsumerGroupOffsets(group, new ListConsumerGroupOffsetsOptions().requireStable(true))
            .partitionsToOffsetAndMetadata().get();
        long wrong = 0;
        for (TxnLedger ledger : ledgers) {
            OffsetAndMetadata offset = found.get(new TopicPartition(source, ledger.producer));
            // A transaction of unknown outcome may have committed a later offset.
            int last = ledger.committed.length();
            boolean maybeLater = ledger.unknown() > 0;
            long actual = offset == null ? 0 : offset.offset();
            if (actual < last || actual > last && !maybeLater) {
                wrong++;
            }
        }
        return wrong;
    }
}

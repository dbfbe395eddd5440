package compat.outbox;

import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * The user's worker: reads up to 128 records, dispatches each, waits for all acknowledgements, commits the source offsets,
 * synchronously. After anything that failed it goes back to the committed offsets and produces again, remembering no
 * acknowledgement (A1 of docs/outbox.md). Rebalances happen inside poll alone, and partitions that come start at the
 * committed offset.
 */
public final class Worker {
    private static final Duration TIMEOUT = Duration.ofSeconds(10);

    private final Settings settings;
    private final Control control;
    private final KafkaConsumer<byte[], byte[]> consumer;
    private Sink sink;

    private Worker(Settings settings, Control control) {
        this.settings = settings;
        this.control = control;
        sink = new Sink(settings);
        Map<String, Object> config = settings.client();
        config.put("group.id", settings.get("group"));
        if (settings.fused()) {
            // Its next life takes its place at once, and is never beside it.
            config.put("group.instance.id", settings.get("client"));
        }
        config.put("enable.auto.commit", false);
        config.put("auto.offset.reset", "earliest");
        config.put("session.timeout.ms", 6_000);
        config.put("heartbeat.interval.ms", 500);
        config.put("fetch.max.wait.ms", 100);
        config.put("max.poll.records", 128);
        config.put("request.timeout.ms", 10_000);
        config.put("default.api.timeout.ms", 15_000);
        consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    private void run() throws InterruptedException {
        long pace = Long.parseLong(settings.get("pace"));
        consumer.subscribe(List.of(settings.get("source")), new Told());
        for (long count = 1; !control.quits(); ) {
            ConsumerRecords<byte[], byte[]> records = consumer.poll(Duration.ofMillis(200));
            if (records.isEmpty()) {
                continue;
            }
            String batch = settings.get("id") + ":" + count++;
            Control.tell("batch", batch, records.count());
            dispatch(records, batch);
            Thread.sleep(pace);
        }
        consumer.close();
        Control.tell("bye");
    }

    private void dispatch(ConsumerRecords<byte[], byte[]> records, String batch) throws InterruptedException {
        // With the records: a later generation's would let an old batch pass.
        ConsumerGroupMetadata member = consumer.groupMetadata();
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        for (ConsumerRecord<byte[], byte[]> one : records) {
            offsets.put(new TopicPartition(one.topic(), one.partition()), new OffsetAndMetadata(one.offset() + 1));
        }
        control.reach("read");
        String phase = "produce";
        try {
            if (settings.transactional()) {
                sink.begin();
            }
            sink.send(records, batch);
            Control.tell("produced", batch);
            control.reach("produced");
            phase = "commit";
            if (settings.transactional()) {
                sink.commit(offsets, member);
            } else {
                consumer.commitSync(offsets, TIMEOUT);
            }
            Control.tell("committed", batch);
        } catch (KafkaException error) {
            Control.tell("rewind", batch, phase, error);
            beginAgain(phase);
        }
    }

    /** Everything past the committed offset is produced again. */
    private void beginAgain(String phase) throws InterruptedException {
        if (settings.transactional()) {
            try {
                sink.abort();
            } catch (KafkaException error) {
                // Fenced, or nobody knows how it ended: the next life finds out.
                Control.end("abort: " + error);
            }
        } else if (phase.equals("produce")) {
            sink.close();
            sink = new Sink(settings);
        }
        for (int tries = 0; tries < 10 && !control.quits(); tries++) {
            try {
                seekToCommitted();
                return;
            } catch (KafkaException | IllegalStateException error) {
                System.err.println("going back: " + error);
                Thread.sleep(200);
            }
        }
        Control.end("the committed offsets are not told");
    }

    private void seekToCommitted() {
        Set<TopicPartition> assigned = consumer.assignment();
        consumer.committed(assigned, TIMEOUT).forEach((at, offset) -> {
            if (offset == null) {
                consumer.seekToBeginning(Set.of(at));
            } else {
                consumer.seek(at, offset.offset());
            }
        });
    }

    private static final class Told implements ConsumerRebalanceListener {
        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            Control.tell("revoked");
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            Control.tell("assigned", partitions.size());
        }
    }

    public static void main(String[] arguments) throws InterruptedException {
        Settings settings = Settings.of(arguments);
        Control control = Control.listen();
        control.ready();
        try {
            new Worker(settings, control).run();
        } catch (KafkaException error) {
            error.printStackTrace();
            Control.end(error.toString());
        }
    }
}

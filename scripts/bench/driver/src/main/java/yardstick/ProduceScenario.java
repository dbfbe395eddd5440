package yardstick;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.HdrHistogram.Histogram;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;

/**
 * Plain acks=all produce, as fast as the server takes it or at a fixed rate.
 * Latency runs from the send call to the acknowledgement. Without a rate it is mostly the time
 * that a record waits in the client's full buffer.
 */
final class ProduceScenario implements Scenario {
    private final Common common;
    private final int producers;
    private final int partitions;
    private final int size;
    private final int rate;
    private final long mostBytes;
    private final Map<String, Object> settings = new HashMap<>();

    ProduceScenario(Options options) {
        common = Common.read(options);
        producers = options.number("producers", 1);
        partitions = options.number("partitions", 3);
        size = (int) options.bytes("size", "1KiB");
        rate = options.number("rate", 0);
        mostBytes = options.bytes("max-bytes", "8GB");
        settings.put(ProducerConfig.LINGER_MS_CONFIG, options.number("linger", 5));
        settings.put(ProducerConfig.BATCH_SIZE_CONFIG, (int) options.bytes("batch-size", "16KiB"));
        settings.put(ProducerConfig.COMPRESSION_TYPE_CONFIG, options.text("compression", "none"));
        settings.put(ProducerConfig.MAX_REQUEST_SIZE_CONFIG, Math.max(1 << 20, size + 65_536));
    }

    @Override
    public Result run(Target target) throws Exception {
        try (Topics made = new Topics(target, common); Workers workers = new Workers()) {
            String topic = made.create("produce", 1, partitions, size).get(0);
            AtomicLong bytes = new AtomicLong();
            Window window = common.openWindow();
            List<Producer> finished = Workers.await(
                workers.start(producers, number -> new Producer(target, topic, number, window, bytes)));

            Histogram latency = new Histogram(3);
            Result result = new Result();
            for (Producer producer : finished) {
                latency.add(producer.latency);
                if (producer.failed > 0) {
                    result.problem(producer.failed + " records failed, the first with " + producer.firstError);
                }
            }
            double perSecond = latency.getTotalCount() / window.measuredSeconds();
            return result.rate("mb_per_s", perSecond * size / 1e6).rate("msgs_per_s", perSecond)
                .latency("ack", latency).count("records", latency.getTotalCount());
        }
    }

    private final class Producer implements Callable<Producer> {
        private final Target target;
        private final String topic;
        private final int number;
        private final Window window;
        private final AtomicLong bytes;
        // Written by the client's one network thread, read after the client is closed.
        private final Histogram latency = new Histogram(3);
        private long failed;
        private Exception firstError;

        Producer(Target target, String topic, int number, Window window, AtomicLong bytes) {
            this.target = target;
            this.topic = topic;
            this.number = number;
            this.window = window;
            this.bytes = bytes;
        }

        @Override
        public Producer call() {
            byte[] value = new byte[size];
            ThreadLocalRandom.current().nextBytes(value);
            try (KafkaProducer<byte[], byte[]> producer = target.producer(settings)) {
                for (long sent = 0; window.isOpen(); sent++) {
                    pace(sent);
                    long begin = System.nanoTime();
                    int partition = (int) ((number + sent) % partitions);
                    producer.send(new ProducerRecord<>(topic, partition, null, value),
                        (metadata, error) -> acknowledged(begin, error));
                    if (bytes.addAndGet(size) > mostBytes) {
                        window.closeNow();
                    }
                }
            }
            return this;
        }

        /** Waits until this producer's next record is due. */
        private void pace(long sent) {
            if (rate > 0) {
                long due = window.start() + sent * TimeUnit.SECONDS.toNanos(1) * producers / rate;
                while (System.nanoTime() < due) {
                    LockSupport.parkNanos(Math.max(1, due - System.nanoTime()));
                }
            }
        }

        private void acknowledged(long begin, Exception error) {
            long now = System.nanoTime();
            if (error != null) {
                failed++;
                firstError = firstError == null ? error : firstError;
            } else if (window.counts(now)) {
                latency.recordValue(now - begin);
            }
        }
    }
}

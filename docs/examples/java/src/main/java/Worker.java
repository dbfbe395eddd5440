import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.InvalidPidMappingException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.*;

/** Writes an invoice and a shipment for each order, exactly once: a transaction has the outputs and the offsets. */
public class Worker {
    static final String BOOTSTRAP = System.getenv().getOrDefault("KATOMIC_BOOTSTRAP", "127.0.0.1:9092");
    // Unique to each instance, and the same after its restart.
    static final String NAME = System.getenv().getOrDefault("WORKER_NAME", "shipping-1");
    static final int ATTEMPTS = 5;

    public static void main(String[] arguments) throws InterruptedException {
        System.getProperties().putIfAbsent("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        // By default, the client waits up to a minute for a leader that has fallen silent.
        Map<String, Object> cluster = Map.of("bootstrap.servers", BOOTSTRAP, "request.timeout.ms", 5000,
                "socket.connection.setup.timeout.ms", 1000, "socket.connection.setup.timeout.max.ms", 2000);
        Map<String, Object> writing = new HashMap<>(cluster), reading = new HashMap<>(cluster);
        // Only a topic's own limit refuses an output.
        writing.putAll(Map.of("transactional.id", NAME, "max.request.size", 100_000_000, "buffer.memory", 100_000_000));
        reading.putAll(Map.of("group.id", "shipping", "group.instance.id", NAME,
                "isolation.level", "read_committed", "enable.auto.commit", false,
                "auto.offset.reset", "earliest", "max.poll.records", 100));
        try {
            work(new KafkaConsumer<>(reading, new ByteArrayDeserializer(), new ByteArrayDeserializer()), writing);
            System.err.println("stopped: " + ATTEMPTS + " transactions in a row were aborted");
        } catch (RuntimeException fatal) {
            System.err.print("stopped: ");
            fatal.printStackTrace();
        }
        System.exit(1);
    }

    static Producer<byte[], byte[]> start(Map<String, Object> writing) {
        var producer = new KafkaProducer<>(writing, new ByteArraySerializer(), new ByteArraySerializer());
        retry(producer::initTransactions); // Fences an earlier instance of this name, and ends its transaction.
        return producer;
    }

    static void work(Consumer<byte[], byte[]> consumer, Map<String, Object> writing) throws InterruptedException {
        var current = start(writing);
        consumer.subscribe(List.of("orders"));
        for (int failures = 0; failures < ATTEMPTS; ) {
            var batch = consumer.poll(Duration.ofSeconds(1));
            if (batch.isEmpty()) {
                continue;
            }
            var producer = current;
            producer.beginTransaction();
            try {
                List<Future<RecordMetadata>> sends = new ArrayList<>();
                for (var order : batch) {
                    sends.add(producer.send(output("invoices", "invoice for ", order)));
                    sends.add(producer.send(output("shipments", "parcel for ", order)));
                }
                producer.flush();
                for (var send : sends) {
                    send.get(); // Without this wait, the client's commit can overtake a record.
                }
                retry(() -> producer.sendOffsetsToTransaction(batch.nextOffsets(), consumer.groupMetadata()));
                retry(producer::commitTransaction);
                System.err.println("committed " + batch.count() + " orders");
                failures = 0;
            } catch (KafkaException | ExecutionException failure) {
                var cause = Objects.requireNonNullElse(failure.getCause(), failure);
                System.err.println("aborting: " + cause + "; the batch ends before " + batch.nextOffsets());
                if (cause instanceof InvalidPidMappingException) { // The transactional id has expired while idle.
                    producer.close(Duration.ZERO);
                    current = start(writing);
                } else {
                    retry(producer::abortTransaction); // Throws if the failure was fatal.
                }
                // An abort does not rewind. Without this, the batch is lost.
                for (var partition : batch.partitions()) {
                    consumer.seek(partition, batch.records(partition).get(0).offset());
                }
                failures++;
                Thread.sleep(200L * failures);
            }
        }
    }

    static ProducerRecord<byte[], byte[]> output(String topic, String prefix, ConsumerRecord<byte[], byte[]> order) {
        byte[] head = prefix.getBytes(StandardCharsets.UTF_8);
        byte[] tail = Objects.requireNonNullElse(order.value(), new byte[0]);
        byte[] value = ByteBuffer.allocate(head.length + tail.length).put(head).put(tail).array();
        return new ProducerRecord<>(topic, order.key(), value);
    }

    /** Repeats a transactional call until its outcome is known. A commit that timed out may have succeeded. */
    static void retry(Runnable call) {
        while (true) {
            try {
                call.run();
                return;
            } catch (TimeoutException timeout) {
                System.err.println("retrying: " + timeout);
            }
        }
    }
}

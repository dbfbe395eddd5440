import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Resuming ADDRESS NAME FILE: does what resuming.py does, with the Java client. An error is fatal if the abort fails. */
public class Resuming {
    private static final long OPEN_MS = 10;

    private final KafkaProducer<String, String> producer;
    private final TopicPartition source;
    private final String name;
    private long number = -1;

    private Resuming(String address, String name) {
        this.name = name;
        source = new TopicPartition(name, 0);
        Map<String, Object> settings = Map.of("bootstrap.servers", address, "transactional.id", name);
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        retry(producer::initTransactions);
        settings = Map.of("bootstrap.servers", address, "group.id", name, "isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            var committed = consumer.committed(Set.of(source)).get(source);
            number = committed == null ? 0 : committed.offset();
        }
    }

    private void retry(Runnable call) {
        while (true) {
            try {
                call.run();
                return;
            } catch (TimeoutException error) {
                System.out.println("retriable " + number + " " + error);
            }
        }
    }

    private void commit() throws InterruptedException {
        long began = System.currentTimeMillis();
        producer.beginTransaction();
        for (int partition = 0; partition < 2; partition++) {
            producer.send(new ProducerRecord<>(name, partition, null, String.valueOf(2 * number + partition)));
            producer.flush();
            Thread.sleep(OPEN_MS);
        }
        var offsets = Map.of(source, new OffsetAndMetadata(number + 1));
        retry(() -> producer.sendOffsetsToTransaction(offsets, new ConsumerGroupMetadata(name)));
        retry(producer::commitTransaction);
        System.out.println("committed " + number++ + " " + began + " " + System.currentTimeMillis());
    }

    private void commitOrAbort() throws InterruptedException {
        try {
            commit();
        } catch (KafkaException error) {
            retry(producer::abortTransaction);
            System.out.println("abortable " + number + " " + error);
        }
    }

    public static void main(String[] args) throws InterruptedException {
        while (true) {
            var worker = new Resuming(args[0], args[1]);
            try {
                do {
                    worker.commitOrAbort();
                } while (!Files.exists(Path.of(args[2])));
                return;
            } catch (KafkaException error) {
                System.out.println("fatal " + worker.number + " " + error);
            } finally {
                worker.producer.close(Duration.ZERO);
            }
        }
    }
}

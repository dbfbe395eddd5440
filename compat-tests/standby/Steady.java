import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringSerializer;

/** Steady ADDRESS NAME FILE: does what steady.py does, with the Java client. */
public class Steady {
    private static final long OPEN_MS = 10;

    private static void transaction(KafkaProducer<String, String> producer, String name, int number) throws Exception {
        producer.beginTransaction();
        for (int partition = 0; partition < 2; partition++) {
            producer.send(new ProducerRecord<>(name, partition, null, String.valueOf(2 * number + partition))).get();
            Thread.sleep(OPEN_MS);
        }
        if (number % 2 == 1) {
            var offsets = Map.of(new TopicPartition(name, 0), new OffsetAndMetadata(number));
            producer.sendOffsetsToTransaction(offsets, new ConsumerGroupMetadata(name));
        }
        producer.commitTransaction();
    }

    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "transactional.id", args[1]);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (int number = 0; !Files.exists(Path.of(args[2])); ) {
                long began = System.currentTimeMillis();
                try {
                    transaction(producer, args[1], number);
                    System.out.println("committed " + number++ + " " + began + " " + System.currentTimeMillis());
                } catch (KafkaException error) {
                    System.out.println("aborted " + number + " " + error);
                    producer.abortTransaction();
                }
            }
        }
    }
}

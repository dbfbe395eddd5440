import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringSerializer;

/** Hesitant ADDRESS FILE: commits rising numbers. After a failed commit, it aborts and repeats only once FILE exists. */
public class Hesitant {
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "transactional.id", "hesitant");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (int number = 0; ; Thread.sleep(50)) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>("numbers", String.valueOf(number))).get();
                try {
                    producer.commitTransaction();
                    System.out.println("committed " + number++);
                } catch (KafkaException error) {
                    while (!Files.exists(Path.of(args[1]))) {
                        Thread.sleep(100);
                    }
                    producer.abortTransaction();
                }
            }
        }
    }
}

import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Commits ADDRESS ID COUNT: commits transactions of one record each. */
public class Commits {
    public static void main(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "transactional.id", args[1]);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (int left = Integer.parseInt(args[2]); left > 0; left--) {
                producer.beginTransaction();
                // Waiting guards against the client's EndTxn race: see docs/transactions.md.
                producer.send(new ProducerRecord<>("entries", "value")).get();
                producer.commitTransaction();
            }
        } catch (Exception error) {
            // The source launcher of Java 17 loses an exception that another thread has created.
            error.printStackTrace();
            System.exit(1);
        }
    }
}

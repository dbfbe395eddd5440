import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import reactor.core.publisher.Mono;
import reactor.kafka.receiver.KafkaReceiver;
import reactor.kafka.receiver.ReceiverOptions;
import reactor.kafka.sender.KafkaSender;
import reactor.kafka.sender.SenderOptions;
import reactor.kafka.sender.SenderRecord;

/** Copies the topic `in` until the stream ends. Arguments: the brokers, and the name of the group, output and id. */
public class App {
  public static void main(String[] args) throws InterruptedException {
    String brokers = args[0], name = args[1];
    var receiver = KafkaReceiver.create(
        ReceiverOptions.<String, String>create(Map.of("bootstrap.servers", brokers, "group.id", name))
            .withKeyDeserializer(new StringDeserializer())
            .withValueDeserializer(new StringDeserializer())
            .subscription(List.of("in")));
    var sender = KafkaSender.create(
        SenderOptions.<String, String>create(Map.of("bootstrap.servers", brokers, "transactional.id", name))
            .withKeySerializer(new StringSerializer())
            .withValueSerializer(new StringSerializer()));
    var transactions = sender.transactionManager();
    try {
      receiver.receiveExactlyOnce(transactions)
          .concatMap(batch -> sender
              .send(batch.map(it -> SenderRecord.create(new ProducerRecord<>(name, it.key(), it.value()), it.offset())))
              .then(transactions.commit()))
          .onErrorResume(error -> transactions.abort().then(Mono.error(error)))
          .blockLast();
    } catch (RuntimeException error) {
      error.printStackTrace();
    }
    // The error that closed the consumer can be logged after the one that ended the stream.
    Thread.sleep(3000);
    System.exit(1);
  }
}

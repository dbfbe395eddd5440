import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.pekko.actor.ActorSystem;
import org.apache.pekko.kafka.ConsumerSettings;
import org.apache.pekko.kafka.ProducerMessage;
import org.apache.pekko.kafka.ProducerSettings;
import org.apache.pekko.kafka.Subscriptions;
import org.apache.pekko.kafka.javadsl.Transactional;

/** Copies the topic `in` until the stream ends. Arguments: the brokers, and the name of the group, output and id. */
public class App {
  public static void main(String[] args) {
    String brokers = args[0], name = args[1];
    var system = ActorSystem.create();
    var consumer = ConsumerSettings.create(system, new StringDeserializer(), new StringDeserializer())
        .withBootstrapServers(brokers)
        .withGroupId(name);
    var producer = ProducerSettings.create(system, new StringSerializer(), new StringSerializer())
        .withBootstrapServers(brokers);
    var done = Transactional.source(consumer, Subscriptions.topics("in"))
        .map(it -> ProducerMessage.single(
            new ProducerRecord<>(name, it.record().key(), it.record().value()), it.partitionOffset()))
        .runWith(Transactional.sink(producer, name), system);
    try {
      done.toCompletableFuture().join();
    } catch (RuntimeException error) {
      error.printStackTrace();
    }
    System.exit(1);
  }
}

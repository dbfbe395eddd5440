package copy;

import io.micronaut.configuration.kafka.annotation.KafkaKey;
import io.micronaut.configuration.kafka.annotation.KafkaListener;
import io.micronaut.configuration.kafka.annotation.OffsetStrategy;
import io.micronaut.configuration.kafka.annotation.Topic;
import io.micronaut.messaging.annotation.SendTo;
import io.micronaut.runtime.Micronaut;
import org.apache.kafka.common.serialization.StringSerializer;

/** Copies the topic `in`, with one transaction for each record. Argument: the brokers. */
@KafkaListener(
    groupId = "micronaut",
    producerClientId = "micronaut",
    producerTransactionalId = "micronaut",
    offsetStrategy = OffsetStrategy.SEND_TO_TRANSACTION)
public class App {
  @Topic("in")
  @SendTo("micronaut")
  public String copy(@KafkaKey String key, String value) {
    System.out.println("APP is in a transaction");
    return value;
  }

  public static void main(String[] args) {
    String serializer = StringSerializer.class.getName();
    Micronaut.run(
        App.class,
        "--kafka.bootstrap.servers=" + args[0],
        "--kafka.producers.micronaut.key.serializer=" + serializer,
        "--kafka.producers.micronaut.value.serializer=" + serializer);
  }
}

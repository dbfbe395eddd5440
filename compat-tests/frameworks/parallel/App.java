import io.confluent.parallelconsumer.ParallelConsumerOptions;
import io.confluent.parallelconsumer.ParallelEoSStreamProcessor;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Copies the topic `in` until it closes. Arguments: the brokers, and the name of the group, output and id. */
public class App {
  public static void main(String[] args) throws InterruptedException {
    String brokers = args[0], name = args[1];
    // The library refuses a consumer that commits by itself.
    Map<String, Object> reads = Map.of("bootstrap.servers", brokers, "group.id", name, "enable.auto.commit", false);
    Map<String, Object> writes = Map.of("bootstrap.servers", brokers, "transactional.id", name);
    var processor = new ParallelEoSStreamProcessor<>(ParallelConsumerOptions.<String, String>builder()
        .consumer(new KafkaConsumer<>(reads, new StringDeserializer(), new StringDeserializer()))
        .producer(new KafkaProducer<>(writes, new StringSerializer(), new StringSerializer()))
        .commitMode(ParallelConsumerOptions.CommitMode.PERIODIC_TRANSACTIONAL_PRODUCER)
        .build());
    processor.subscribe(List.of("in"));
    processor.pollAndProduce(it -> new ProducerRecord<>(name, it.key(), it.value()));
    while (!processor.isClosedOrFailed()) {
      Thread.sleep(200);
    }
    System.exit(1);
  }
}

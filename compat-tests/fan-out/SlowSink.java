import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * SlowSink ADDRESS TOPIC SECONDS: takes 1.2 s for each poll's records, as a bulk insert does. It prints the records a
 * second from its first record on, and then the number of records.
 */
public final class SlowSink {
    public static void main(String[] arguments) throws InterruptedException {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", arguments[0], "group.id", UUID.randomUUID().toString(), "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(arguments[1]));
            long records = 0, began = 0;
            double seconds = 0;
            while (seconds < Double.parseDouble(arguments[2])) {
                int count = consumer.poll(Duration.ofSeconds(60)).count();
                if (count == 0) {
                    throw new IllegalStateException("no record within a minute");
                }
                began = records == 0 ? System.nanoTime() : began;
                Thread.sleep(1200);
                records += count;
                seconds = (System.nanoTime() - began) / 1e9;
            }
            System.out.println(records / seconds + " " + records);
        }
    }
}

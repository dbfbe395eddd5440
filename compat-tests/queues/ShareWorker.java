import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** ShareWorker ADDRESS NAME JOB_MS: a share consumer on default settings, for test_consumers.py. */
public class ShareWorker {
    public static void main(String[] args) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "group.id", args[1]);
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(args[1]));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                Thread.sleep(Long.parseLong(args[2]));
                System.out.println("job: " + record.value() + " " + record.deliveryCount().orElseThrow());
                if (record.value().startsWith("poison")) {
                    Runtime.getRuntime().halt(9);
                }
            }
        }
    }
}

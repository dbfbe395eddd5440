import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** BOOTSTRAP RACK TOPIC...: reads one record of each topic, and prints it with the topic's number of replicas. */
public class Nearest {
    public static void main(String[] args) throws Exception {
        List<String> topics = List.of(args).subList(2, args.length);
        Map<String, Object> config =
                Map.of("bootstrap.servers", args[0], "client.rack", args[1], "auto.offset.reset", "earliest");
        try (var admin = Admin.create(config);
                var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            var described = admin.describeTopics(topics).allTopicNames().get();
            consumer.assign(topics.stream().map(topic -> new TopicPartition(topic, 0)).toList());
            for (int read = 0; read < topics.size(); ) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    int replicas = described.get(record.topic()).partitions().get(0).replicas().size();
                    System.out.println(record.value() + ":" + replicas);
                    read++;
                }
            }
        }
    }
}

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Reader ADDRESSES TOPIC GROUP: the reader of ../reading.py for the Java client. It begins at the group's offset. */
public final class Reader {
    public static void main(String[] arguments) {
        Map<String, Object> config = Map.of("bootstrap.servers", arguments[0], "group.id", arguments[2],
            "enable.auto.commit", false, "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        TopicPartition partition = new TopicPartition(arguments[1], 0);
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.assign(List.of(partition));
        for (long position = -1; ; ) {
            consumer.poll(Duration.ofMillis(500)).forEach(record -> System.out.println(record.offset()));
            if (consumer.position(partition) != position) {
                position = consumer.position(partition);
                if (position == consumer.endOffsets(List.of(partition)).get(partition)) {
                    System.out.println("end " + position);
                }
            }
        }
    }
}

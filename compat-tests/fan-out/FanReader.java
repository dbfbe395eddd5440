import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Scanner;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Java consumers. fan_readers.py describes the arguments, the commands and the output. */
public final class FanReader {
    public static void main(String[] arguments) {
        Map<String, Object> config = new HashMap<>(Map.of("auto.offset.reset", "earliest"));
        for (String setting : List.of(arguments).subList(1, arguments.length)) {
            String[] pair = setting.split("=", 2);
            config.put(pair[0], pair[1]);
        }
        if (config.containsKey("ssl.ca.location")) {
            config.put("ssl.truststore.location", config.remove("ssl.ca.location"));
            config.put("ssl.truststore.type", "PEM");
        }
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        List<Queue<String>> inboxes = new ArrayList<>();
        while (inboxes.size() < Integer.parseInt(arguments[0])) {
            int number = inboxes.size();
            var inbox = new ConcurrentLinkedQueue<String>();
            var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new ByteArrayDeserializer());
            inboxes.add(inbox);
            new Thread(() -> read(number, consumer, inbox)).start();
        }
        System.out.println("ready");
        new Scanner(System.in).useDelimiter("\n").forEachRemaining(line -> inboxes.forEach(it -> it.add(line)));
        System.exit(0);
    }

    private static void read(int number, KafkaConsumer<String, byte[]> consumer, Queue<String> inbox) {
        while (true) {
            while (!inbox.isEmpty()) {
                obey(consumer, inbox.remove().split(" "));
            }
            if (consumer.assignment().isEmpty()) {
                rest();
                continue;
            }
            try {
                for (var it : consumer.poll(Duration.ofMillis(200))) {
                    System.out.println(
                            "read " + number + " " + it.topic() + " " + it.partition() + " " + it.offset() + " " + it.key());
                }
            } catch (TopicAuthorizationException error) {
                System.out.println("error " + number + " TOPIC_AUTHORIZATION_FAILED");
                rest();
            }
        }
    }

    private static void rest() {
        LockSupport.parkNanos(Duration.ofMillis(100).toNanos());
    }

    private static void obey(KafkaConsumer<String, byte[]> consumer, String[] words) {
        var partitions = new HashSet<TopicPartition>();
        for (String partition : List.of(words).subList(2, words.length)) {
            partitions.add(new TopicPartition(words[1], Integer.parseInt(partition)));
        }
        switch (words[0]) {
            case "add" -> {
                partitions.addAll(consumer.assignment());
                consumer.assign(partitions);
            }
            case "pause" -> consumer.pause(partitions);
            case "resume" -> consumer.resume(partitions);
            default -> throw new IllegalArgumentException("no such command: " + words[0]);
        }
    }
}

import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Application BOOTSTRAP NAME FORM: does what application.py does, with the Java client. If FORM begins with
 * `new-protocol`, the consumer uses the group protocol of KIP-848.
 */
public class Application {
    private static final int PARTITIONS = 3;
    private static final Map<String, Object> SHORT = Map.of(
            "request.timeout.ms", 5000,
            "socket.connection.setup.timeout.ms", 1000,
            "socket.connection.setup.timeout.max.ms", 2000);

    private static void report(String line) {
        System.out.println(System.currentTimeMillis() + " " + line);
    }

    private static void pause() {
        try {
            Thread.sleep(50);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    private static KafkaProducer<String, String> producer(Map<String, Object> settings) {
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    private static void plain(Map<String, Object> settings, String name) {
        var producer = producer(settings);
        for (int number = 0; ; number++, pause()) {
            try {
                producer.send(new ProducerRecord<>(name + "-plain", number % PARTITIONS, null, "" + number)).get();
                report("plain 0 " + number);
            } catch (Exception error) {
                report("failed plain " + error);
            }
        }
    }

    private static void transactional(Map<String, Object> settings, String name) {
        settings.put("transactional.id", name);
        KafkaProducer<String, String> producer = null;
        for (int number = 0; ; number++, pause()) {
            try {
                if (producer == null) {
                    producer = producer(settings);
                    producer.initTransactions();
                }
                producer.beginTransaction();
                for (int place = number; place < number + 2; place++) {
                    producer.send(new ProducerRecord<>(name + "-transactional", place % PARTITIONS, null, "" + number));
                }
                producer.commitTransaction();
                report("transactional 0 " + number);
            } catch (KafkaException error) {
                report("failed transactional " + error);
                producer.close(Duration.ZERO);
                producer = null;
            }
        }
    }

    private static void consume(Map<String, Object> settings, String name) {
        settings.putAll(Map.of("group.id", name, "auto.offset.reset", "earliest"));
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("feed"));
        while (true) {
            try {
                consumer.poll(Duration.ofSeconds(1)).forEach(it -> report("consumer " + it.partition() + " " + it.value()));
            } catch (KafkaException error) {
                report("failed consumer " + error);
                pause();
            }
        }
    }

    public static void main(String[] args) throws IOException {
        var settings = new HashMap<>(args[2].equals("short") ? SHORT : Map.of());
        settings.put("bootstrap.servers", args[0]);
        if (System.getenv("COMPAT_SASL_USER") instanceof String user) {
            var login = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"%s\" password=\"%s\";";
            settings.putAll(Map.of("security.protocol", "SASL_PLAINTEXT", "sasl.mechanism", "PLAIN"));
            settings.put("sasl.jaas.config", login.formatted(user, System.getenv("COMPAT_SASL_PASSWORD")));
        }
        // Loading the client's classes is no part of a pause.
        producer(settings).close(Duration.ZERO);
        report("loaded");
        System.in.readAllBytes();
        report("started");
        new Thread(() -> plain(new HashMap<>(settings), args[1])).start();
        new Thread(() -> transactional(new HashMap<>(settings), args[1])).start();
        var consuming = new HashMap<>(settings);
        if (args[2].startsWith("new-protocol")) {
            consuming.put("group.protocol", "consumer");
        }
        consume(consuming, args[1]);
    }
}

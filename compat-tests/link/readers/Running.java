// The Java clients of running.py, which describes the arguments and the output.

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public record Running(String bootstrap, String topic, Path limit) {
    public static void main(String[] args) {
        var clients = new Running(args[0], args[1], Path.of(args[2]));
        List.of("idempotent", "transactional").forEach(role -> start(() -> clients.produce(role)));
        List.of("classic", "consumer", "assign").forEach(role -> start(() -> clients.consume(role)));
    }

    static void start(Callable<Void> work) {
        new Thread(() -> {
            try {
                work.call();
            } catch (Exception error) {
                error.printStackTrace();
                System.exit(1);
            }
        }).start();
    }

    KafkaProducer<String, String> producer(boolean isTransactional) {
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap));
        if (isTransactional) config.put("transactional.id", topic);
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        if (isTransactional) producer.initTransactions();
        return producer;
    }

    Void produce(String role) throws Exception {
        boolean isTransactional = role.equals("transactional");
        var producer = producer(isTransactional);
        for (int number = 0; ; number++) {
            while (number >= Files.size(limit)) Thread.sleep(50);
            String value = role + "-" + number;
            try {
                if (isTransactional) producer.beginTransaction();
                producer.send(new ProducerRecord<>(topic, number % 3, null, value)).get();
                if (isTransactional) producer.commitTransaction();
                System.out.println("acknowledged " + role + " " + value);
            } catch (Exception error) {
                System.out.println("failed " + role + " " + error);
                try {
                    if (isTransactional) producer.abortTransaction();
                } catch (KafkaException | IllegalStateException fatal) {
                    System.out.println("replaced " + role + " " + fatal);
                    producer.close(Duration.ZERO);
                    producer = producer(true);
                }
            }
        }
    }

    Void consume(String role) {
        var config = new HashMap<String, Object>(
            Map.of("bootstrap.servers", bootstrap, "auto.offset.reset", "earliest", "isolation.level", "read_committed"));
        if (!role.equals("assign")) config.putAll(Map.of("group.id", topic + "-" + role, "group.protocol", role));
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        if (role.equals("assign")) {
            consumer.assign(List.of(0, 1, 2).stream().map(partition -> new TopicPartition(topic, partition)).toList());
        } else {
            consumer.subscribe(List.of(topic));
        }
        while (true) {
            try {
                consumer.poll(Duration.ofSeconds(1)).forEach(it -> System.out.println("read " + role + " " + it.value()));
            } catch (KafkaException error) {
                System.out.println("failed " + role + " " + error);
            }
        }
    }
}

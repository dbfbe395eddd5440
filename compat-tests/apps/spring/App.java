package demo;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.AfterRollbackProcessor;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;

/** A listener that copies `in` to `out`, one transaction for each record. A record that fails ten times goes to `in-dlt`. */
@SpringBootApplication
public class App {
    /** Stands for the listener's own work. It keeps a transaction open for a good part of the time. */
    private static final long WORK_MS = 40;

    private final KafkaTemplate<String, String> template;
    private final Set<String> delivered = ConcurrentHashMap.newKeySet();

    App(KafkaTemplate<String, String> template) {
        this.template = template;
    }

    @KafkaListener(topics = "in")
    void copy(ConsumerRecord<String, String> record) throws InterruptedException {
        if (!delivered.add(record.value())) {
            System.out.println("APP redelivered " + record.value());
        }
        if (record.value().equals("poison")) {
            throw new IllegalArgumentException("not a number");
        }
        template.send("out", record.key(), record.value());
        Thread.sleep(WORK_MS);
    }

    @Bean
    AfterRollbackProcessor<Object, Object> deadLetters() {
        return new DefaultAfterRollbackProcessor<>(new DeadLetterPublishingRecoverer(template));
    }

    public static void main(String[] arguments) {
        SpringApplication.run(App.class, arguments);
    }
}

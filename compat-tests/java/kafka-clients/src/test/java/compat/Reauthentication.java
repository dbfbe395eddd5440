package compat;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.junit.jupiter.api.Test;

/** For security/clients, where a login lasts 3 s. The class has no "Test" in its name, so it runs only on request. */
class Reauthentication {
    /** The client logs in again only for a request in the last 5 to 15 percent of a login, so this sends often. */
    @Test
    void txnOutlivesLogin() throws Exception {
        String topic = Kit.topic("commit");
        String[] values = Kit.numbered("busy-", 120);
        try (KafkaProducer<String, String> producer = Kit.transactional(Kit.unique("commit"))) {
            producer.beginTransaction();
            for (String value : values) {
                Kit.send(producer, topic, value);
                Thread.sleep(50);
            }
            producer.commitTransaction();
        }
        assertEquals(List.of(values), Kit.readAll(topic));
    }
}

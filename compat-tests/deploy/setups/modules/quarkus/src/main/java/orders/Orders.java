package orders;

import io.smallrye.mutiny.Uni;
import io.smallrye.reactive.messaging.kafka.KafkaRecord;
import io.smallrye.reactive.messaging.kafka.transactions.KafkaTransactions;
import jakarta.inject.Singleton;
import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.eclipse.microprofile.reactive.messaging.Channel;
import org.eclipse.microprofile.reactive.messaging.Incoming;

/** Sends each order in a transaction, and receives it in a consumer group. */
@Singleton
public class Orders {
    final BlockingQueue<String> received = new LinkedBlockingQueue<>();

    @Channel("placed")
    KafkaTransactions<String> placed;

    void place(int partition, String order) {
        placed.withTransaction(emitter -> {
            emitter.send(KafkaRecord.of("orders", "key", order, null, partition));
            return Uni.createFrom().voidItem();
        }).await().atMost(Duration.ofMinutes(1));
    }

    @Incoming("orders")
    void receive(String order) {
        received.add(order);
    }
}

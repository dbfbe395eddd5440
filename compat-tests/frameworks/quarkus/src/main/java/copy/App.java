package copy;

import io.smallrye.mutiny.Uni;
import io.smallrye.reactive.messaging.kafka.KafkaRecord;
import io.smallrye.reactive.messaging.kafka.transactions.KafkaTransactions;
import jakarta.enterprise.context.ApplicationScoped;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.eclipse.microprofile.reactive.messaging.Channel;
import org.eclipse.microprofile.reactive.messaging.Incoming;
import org.eclipse.microprofile.reactive.messaging.Message;

/** Copies the topic `in`, with one transaction for each batch and its offsets. */
@ApplicationScoped
public class App {
  @Channel("out")
  KafkaTransactions<String> transactions;

  @Incoming("in")
  public Uni<Void> copy(Message<ConsumerRecords<String, String>> batch) {
    return transactions.withTransactionAndAck(batch, out -> {
      batch.getPayload().forEach(it -> out.send(KafkaRecord.of(it.key(), it.value())));
      return Uni.createFrom().voidItem();
    });
  }
}

package copy;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Primary;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;

/**
 * Spring Boot relays an outbox table, which is filled from the topic `in`. It commits the database first, and Kafka
 * afterwards. Arguments: the brokers, and the name of the group.
 */
@SpringBootApplication
@EnableScheduling
public class App {
  @Bean
  @Primary
  JdbcTransactionManager transactionManager(DataSource source, JdbcTemplate database) {
    database.execute("create table outbox (payload varchar primary key, sent boolean default false)");
    return new JdbcTransactionManager(source);
  }

  @Component
  static class Relay {
    /** Stands for a database on another machine, and gives the test time to kill the leader in a transaction. */
    private static final long UPDATE_MS = 30;

    private final JdbcTemplate database;
    private final KafkaTemplate<String, String> kafka;

    Relay(JdbcTemplate database, KafkaTemplate<String, String> kafka) {
      this.database = database;
      this.kafka = kafka;
    }

    @Scheduled(fixedDelay = 500)
    @Transactional
    public void sendNewRows() throws InterruptedException {
      List<String> rows = database.queryForList("select payload from outbox where not sent", String.class);
      if (rows.isEmpty()) {
        return;
      }
      rows.forEach(row -> kafka.send("relay", row).join());
      System.out.println("APP is in a transaction");
      Thread.sleep(UPDATE_MS);
      rows.forEach(row -> database.update("update outbox set sent = true where payload = ?", row));
    }
  }

  /** Commits its offsets whenever all rows are marked as sent, so that the group's lag is that of the relay. */
  private static void fill(JdbcTemplate database, String brokers, String group) {
    Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "group.id", group, "enable.auto.commit", false);
    var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    consumer.subscribe(List.of("in"));
    while (true) {
      consumer.poll(Duration.ofMillis(100))
          .forEach(it -> database.update("merge into outbox (payload) key (payload) values (?)", it.value()));
      if (database.queryForObject("select count(*) from outbox where not sent", Integer.class) == 0) {
        consumer.commitAsync();
      }
    }
  }

  public static void main(String[] args) {
    var context = SpringApplication.run(
        App.class, "--spring.kafka.bootstrap-servers=" + args[0], "--spring.kafka.producer.transaction-id-prefix=tx-");
    fill(context.getBean(JdbcTemplate.class), args[0], args[1]);
  }
}

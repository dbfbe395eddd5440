import java.nio.charset.StandardCharsets;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SerializationSchema;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Job BOOTSTRAP REST_PORT BLOB_PORT: copies `in` to `out` exactly once, with two subtasks and a checkpoint every second. */
public final class Job {
    public static void main(String[] arguments) throws Exception {
        KafkaSource<String> source = KafkaSource.<String>builder()
                .setBootstrapServers(arguments[0])
                .setTopics("in")
                .setGroupId("flink")
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
                .setBootstrapServers(arguments[0])
                .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                        .setTopic("out")
                        .setKeySerializationSchema(new LastDigit())
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("job")
                // Flink's default of an hour is above the brokers' default transaction.max.timeout.ms.
                .setProperty("transaction.timeout.ms", System.getProperty("timeout", "900000"))
                .build();
        StreamExecutionEnvironment environment =
                StreamExecutionEnvironment.createLocalEnvironment(2, localCluster(arguments[1], arguments[2]));
        environment.enableCheckpointing(1000);
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "in").sinkTo(sink);
        environment.execute("copy");
    }

    /** Listens on loopback only, and keeps its files in the working directory. */
    private static Configuration localCluster(String restPort, String blobPort) {
        Configuration config = new Configuration();
        String[] hosts = {"rest.bind-address", "rest.address", "jobmanager.bind-host", "taskmanager.bind-host", "taskmanager.host"};
        for (String key : hosts) {
            config.setString(key, "127.0.0.1");
        }
        config.setString("rest.bind-port", restPort);
        config.setString("blob.server.port", blobPort);
        config.setString("execution.checkpointing.dir", "file://" + System.getProperty("user.dir") + "/checkpoints");
        if (System.getProperty("checkpoint") != null) {
            config.setString("execution.state-recovery.path", "file://" + System.getProperty("checkpoint"));
        }
        return config;
    }

    /** The key that the record had in `in`. */
    private static final class LastDigit implements SerializationSchema<String> {
        @Override
        public byte[] serialize(String number) {
            return number.substring(number.length() - 1).getBytes(StandardCharsets.UTF_8);
        }
    }
}

import io.quarkus.deployment.builditem.Startable;
import io.quarkus.kafka.client.deployment.RedpandaBuildTimeConfig;
import java.util.List;
import java.util.Optional;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.Network;
import org.testcontainers.redpanda.RedpandaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts an image with Testcontainers for Java, or as Quarkus does. ../../modules.py describes the protocol. */
public class Start {
    record QuarkusSettings(boolean transactionEnabled, Optional<Integer> proxyPort) implements RedpandaBuildTimeConfig {}

    public static void main(String[] args) throws Exception {
        var image = DockerImageName.parse(args[0]).asCompatibleSubstituteFor("redpandadata/redpanda");
        var options = List.of(args).subList(1, args.length);
        if (options.contains("quarkus")) {
            quarkus(image);
        } else {
            module(image, options);
        }
    }

    static void module(DockerImageName image, List<String> options) throws Exception {
        try (var broker = new RedpandaContainer(image)) {
            for (String name : options) {
                switch (name) {
                    case "sasl" -> broker.enableSasl();
                    case "acls" -> broker.enableAuthorization().withSuperuser("chief");
                    case "registry-login" -> broker.enableSchemaRegistryHttpBasicAuth();
                    case "listener" -> broker.withNetwork(Network.newNetwork()).withListener("kafka.test:29092");
                    default -> throw new IllegalArgumentException("there is no option " + name);
                }
            }
            broker.start();
            hold(broker.getContainerId(), broker.getBootstrapServers(), broker.getRestProxyAddress(),
                    broker.getSchemaRegistryAddress(), broker.getAdminAddress());
        }
    }

    /** Uses the container of the Dev Services, whose class is not public. */
    static void quarkus(DockerImageName image) throws Exception {
        var type = Class.forName("io.quarkus.kafka.client.deployment.RedpandaKafkaContainer");
        var constructor = type.getDeclaredConstructors()[0];
        constructor.setAccessible(true);
        var settings = new QuarkusSettings(true, Optional.empty());
        try (var broker = (GenericContainer<?>) constructor.newInstance(image, 0, null, false, settings)) {
            broker.start();
            String proxy = "http://" + broker.getHost() + ":" + broker.getMappedPort(8082);
            hold(broker.getContainerId(), ((Startable) broker).getConnectionInfo(), proxy);
        }
    }

    static void hold(String... words) throws Exception {
        System.out.println("started " + String.join(" ", words));
        System.in.readAllBytes();
    }
}

package orders;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.quarkus.test.junit.QuarkusTest;
import jakarta.inject.Inject;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

@QuarkusTest
class OrdersTest {
    @Inject
    Orders orders;

    @Test
    void anOrderArrivesThroughEachPartitionThatTheDevServicesCreated() throws InterruptedException {
        for (int partition = 0; partition < 3; partition++) {
            orders.place(partition, "order " + partition);
            assertEquals("order " + partition, orders.received.poll(1, TimeUnit.MINUTES));
        }
    }
}

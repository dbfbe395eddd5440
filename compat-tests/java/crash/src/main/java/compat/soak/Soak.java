package compat.soak;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;

/**
 * Many transactional producers and a reader of each topic, for hours:
 *
 * <pre>Soak BOOTSTRAP IDS PACE_MS SEED</pre>
 *
 * Prints its figures every five seconds and each fault as it is found. A line on standard input stops the producers; then
 * it looks at what is left of them, and ends with a line that begins with "done".
 */
public final class Soak {
    static final List<String> TOPICS = List.of("soak-a", "soak-b");
    static final int PARTITIONS = 4;
    static final int TRANSACTION_TIMEOUT_MS = 10_000;
    /** A killed leader costs seconds: an id that stands still for this long and four paces is stuck. */
    private static final double STUCK_SECONDS = 60;
    private static final long JOIN_MS = 90_000;

    private static final CountDownLatch STOP = new CountDownLatch(1);
    private static final AtomicLong ERRORS = new AtomicLong();
    private static String bootstrap;

    private Soak() {}

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        int ids = Integer.parseInt(arguments[1]);
        long paceMs = Long.parseLong(arguments[2]);
        long seed = Long.parseLong(arguments[3]);
        createTopics();
        Ledger ledger = new Ledger(ids);
        List<Thread> clients = new ArrayList<>();
        for (int id = 0; id < ids; id++) {
            clients.add(start(new Client(id, paceMs, seed, ledger), name(id)));
        }
        List<Reader> readers = List.of(new Reader(0, ledger), new Reader(1, ledger));
        List<Thread> reading = readers.stream().map(reader -> start(reader, "reader")).toList();
        Thread figures = new Thread(() -> tell(ledger), "figures");
        figures.setDaemon(true);
        figures.start();

        System.in.read();
        double longest = ledger.longestSeconds();
        if (longest >= STUCK_SECONDS + 4 * paceMs / 1e3) {
            ledger.fault(String.format("an id went without a commit for %.1f s", longest));
        }
        STOP.countDown();
        join(clients, ledger);
        double init = new Aftermath(ids, ledger).check();
        readers.forEach(Reader::finish);
        join(reading, ledger);
        ledger.end();
        say(String.format("done %s errors=%d longest=%.1f init=%.2f", ledger.figures(), ERRORS.get(), longest, init));
        // A thread that hangs was told as a fault, and must not keep the process.
        System.exit(0);
    }

    private static void createTopics() throws Exception {
        // Small, so that the disk is as full after ten minutes as it will ever be.
        Map<String, String> settings = Map.of("segment.bytes", "1048576", "retention.bytes", "4194304");
        try (Admin admin = Admin.create(common())) {
            admin.createTopics(TOPICS.stream()
                    .map(topic -> new NewTopic(topic, PARTITIONS, (short) 3).configs(settings)).toList())
                    .all().get(60, TimeUnit.SECONDS);
        }
    }

    private static Thread start(Runnable what, String name) {
        Thread thread = new Thread(what, name);
        thread.start();
        return thread;
    }

    private static void join(List<Thread> threads, Ledger ledger) throws InterruptedException {
        long end = System.currentTimeMillis() + JOIN_MS;
        for (Thread thread : threads) {
            thread.join(Math.max(1, end - System.currentTimeMillis()));
            if (thread.isAlive()) {
                ledger.fault(thread.getName() + " does not end");
            }
        }
    }

    private static void tell(Ledger ledger) {
        while (true) {
            say(String.format("now %s errors=%d longest=%.1f", ledger.figures(), ERRORS.get(), ledger.longestSeconds()));
            try {
                Thread.sleep(5_000);
            } catch (InterruptedException error) {
                return;
            }
        }
    }

    static String name(int id) {
        return "soak-" + id;
    }

    /** Whether the producers are to stop, which is waited for so long. */
    static boolean over(long waitMs) throws InterruptedException {
        return STOP.await(waitMs, TimeUnit.MILLISECONDS);
    }

    static synchronized void say(String line) {
        System.out.println(line);
    }

    /** Errors are what kills are expected to cause: counted, and on standard error for people. */
    static void note(int id, Throwable error) {
        ERRORS.incrementAndGet();
        System.err.println(java.time.Instant.now() + " " + (id < 0 ? "reader" : name(id)) + ": " + error);
    }

    static Map<String, Object> common() {
        Map<String, Object> config = new HashMap<>();
        config.put("bootstrap.servers", bootstrap);
        config.put("reconnect.backoff.ms", 50);
        config.put("reconnect.backoff.max.ms", 500);
        config.put("retry.backoff.ms", 50);
        config.put("retry.backoff.max.ms", 500);
        config.put("request.timeout.ms", 5_000);
        config.put("socket.connection.setup.timeout.ms", 1_000);
        return config;
    }
}

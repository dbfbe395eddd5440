package yardstick;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.UnsupportedVersionException;

/** Creates uniquely named topics for one run, and deletes them afterwards. */
final class Topics implements AutoCloseable {
    private static final int READY_SECONDS = 60;
    /** Larger records need a higher max.message.bytes on the topic. */
    private static final long DEFAULT_LARGEST_RECORD = 1_000_000;

    private final Admin admin;
    private final String prefix;
    private final short replicas;
    private final boolean keep;
    private final List<String> made = new ArrayList<>();

    Topics(Target target, Common common) {
        this.admin = target.admin();
        this.prefix = "yardstick-" + Long.toString(System.currentTimeMillis(), 36) + "-";
        this.replicas = (short) common.replicas();
        this.keep = common.keepTopics();
    }

    /** Returns the prefix of this run's topics, groups and transactional ids. */
    String prefix() {
        return prefix;
    }

    Admin admin() {
        return admin;
    }

    /** Creates {@code count} topics called NAME-0, NAME-1 … and waits until every partition accepts writes. */
    List<String> create(String name, int count, int partitions, long recordSize) throws Exception {
        List<String> names = new ArrayList<>();
        List<NewTopic> wanted = new ArrayList<>();
        for (int i = 0; i < count; i++) {
            names.add(prefix + name + "-" + i);
            NewTopic topic = new NewTopic(names.get(i), Optional.of(partitions),
                replicas > 0 ? Optional.of(replicas) : Optional.empty());
            if (recordSize > DEFAULT_LARGEST_RECORD) {
                topic.configs(Map.of("max.message.bytes", Long.toString(recordSize + 65_536)));
            }
            wanted.add(topic);
        }
        admin.createTopics(wanted).all().get(READY_SECONDS, TimeUnit.SECONDS);
        made.addAll(names);

        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(READY_SECONDS);
        while (!haveLeaders(names, partitions)) {
            if (System.nanoTime() > deadline) {
                throw new IllegalStateException("no leader for every partition of " + names);
            }
            Thread.sleep(50);
        }
        awaitLeaders(partitions(names, partitions));
        return names;
    }

    /**
     * Returns when each leader has answered for its partition. Kafka names a leader before that node accepts writes. If it
     * then rejects an idempotent producer's first batch and takes the second, the first one expires (KAFKA-15591).
     */
    private void awaitLeaders(List<TopicPartition> partitions) throws Exception {
        Map<TopicPartition, OffsetSpec> ends = new HashMap<>();
        partitions.forEach(partition -> ends.put(partition, OffsetSpec.latest()));
        try {
            admin.listOffsets(ends).all().get(READY_SECONDS, TimeUnit.SECONDS);
        } catch (ExecutionException e) {
            // The floor has no ListOffsets, and accepts writes at once.
            if (!(e.getCause() instanceof UnsupportedVersionException)) {
                throw e;
            }
        }
    }

    private boolean haveLeaders(List<String> names, int partitions) throws InterruptedException {
        try {
            return admin.describeTopics(names).allTopicNames().get().values().stream()
                .map(TopicDescription::partitions)
                .allMatch(found -> found.size() == partitions
                    && found.stream().allMatch(partition -> partition.leader() != null && !partition.leader().isEmpty()));
        } catch (ExecutionException e) {
            return false; // Not every node knows the topic yet.
        }
    }

    /** Returns all partitions of these topics. */
    static List<TopicPartition> partitions(List<String> topics, int partitions) {
        List<TopicPartition> all = new ArrayList<>();
        for (String topic : topics) {
            for (int partition = 0; partition < partitions; partition++) {
                all.add(new TopicPartition(topic, partition));
            }
        }
        return all;
    }

    /** Deletes the topics unless they are to be kept. A failed deletion does not fail the run. */
    @Override
    public void close() throws InterruptedException {
        try (admin) {
            if (!keep) {
                admin.deleteTopics(made).all().get();
            }
        } catch (ExecutionException e) {
            System.err.println("topics were left behind: " + e.getCause().getMessage());
        }
    }
}

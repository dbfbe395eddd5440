package yardstick;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.Socket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.StringJoiner;
import org.HdrHistogram.Histogram;

/**
 * Katomic's POST /v1/atomic, one request after another in each of several clients. A request has a record for each of
 * three topics, an offset and an idempotency key. Each client keeps one blocking connection.
 */
final class AtomicScenario implements Scenario {
    private static final int TOPICS = 3;
    private static final int PARTITIONS = 3;
    private static final String LENGTH = "content-length:";

    private final Common common;
    private final URI address;
    private final int clients;
    private final String value;

    AtomicScenario(Options options) {
        common = Common.read(options);
        address = URI.create("http://" + options.required("http"));
        clients = options.number("producers", 1);
        value = "x".repeat((int) options.bytes("size", "512B"));
    }

    @Override
    public Result run(Target target) throws Exception {
        try (Topics made = new Topics(target, common); Workers workers = new Workers()) {
            List<String> topics = made.create("atomic", TOPICS, PARTITIONS, value.length());
            Window window = common.openWindow();
            Histogram all = new Histogram(3);
            Workers.await(workers.<Histogram>start(clients, number -> () -> write(made.prefix() + number, topics, window)))
                .forEach(all::add);
            return new Result().rate("tps", all.getTotalCount() / window.measuredSeconds()).latency("commit", all);
        }
    }

    private Histogram write(String group, List<String> topics, Window window) throws IOException {
        Histogram latencies = new Histogram(3);
        try (Socket socket = new Socket(address.getHost(), address.getPort())) {
            socket.setTcpNoDelay(true);
            socket.setSoTimeout(30_000);
            var input = new BufferedReader(new InputStreamReader(socket.getInputStream(), StandardCharsets.ISO_8859_1));
            for (int number = 0; window.isOpen(); number++) {
                long begin = System.nanoTime();
                socket.getOutputStream().write(request(group, topics, number).getBytes(StandardCharsets.US_ASCII));
                readSuccess(input);
                long end = System.nanoTime();
                if (window.counts(end)) {
                    latencies.recordValue(end - begin);
                }
            }
        }
        return latencies;
    }

    private String request(String group, List<String> topics, int number) {
        StringJoiner records = new StringJoiner(",");
        for (String topic : topics) {
            records.add("{\"topic\":\"" + topic + "\",\"partition\":" + number % PARTITIONS + ",\"value\":\"" + value + "\"}");
        }
        String body = "{\"records\":[" + records + "],\"offsets\":[{\"group\":\"" + group + "\",\"topic\":\"" + topics.get(0)
            + "\",\"partition\":0,\"offset\":" + number + ",\"expected\":" + (number - 1) + "}]}";
        return "POST /v1/atomic HTTP/1.1\r\nHost: " + address.getAuthority() + "\r\nContent-Type: application/json\r\n"
            + "Idempotency-Key: " + group + "-" + number + "\r\nContent-Length: " + body.length() + "\r\n\r\n" + body;
    }

    private static void readSuccess(BufferedReader input) throws IOException {
        String status = input.readLine();
        if (status == null || !status.startsWith("HTTP/1.1 200")) {
            throw new IOException("the response is " + status);
        }
        long length = 0;
        for (String line = input.readLine(); line != null && !line.isEmpty(); line = input.readLine()) {
            if (line.regionMatches(true, 0, LENGTH, 0, LENGTH.length())) {
                length = Long.parseLong(line.substring(LENGTH.length()).strip());
            }
        }
        if (input.skip(length) != length) {
            throw new IOException("the response is cut short");
        }
    }
}

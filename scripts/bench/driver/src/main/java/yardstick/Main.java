package yardstick;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Reads the command line, runs the scenario round by round, and reports. */
public final class Main {
    private static final String HELP = """
        usage: yardstick SCENARIO --bootstrap ADDRESS [OPTION...]

        scenarios and their options (defaults in brackets; sizes like 512B, 1KiB, 1MB):
          txn        transactions: begin, send, commit
                     --producers [1] --topics [3] --partitions [3] --records-per-topic [1] --size [512B]
                     --offsets (also commit an offset in each)  --abort-share [0]  --verify (always on with aborts)
                     --pause [0] milliseconds between a producer's transactions
          txn-abort  the same with --abort-share [0.3]
          atomic     Katomic's POST /v1/atomic with three records, an offset and an idempotency key
                     --http HOST:PORT  --producers [1] --size [512B]
          outbox     consume from a source, produce to targets, commit the source offsets
                     --mode outbox|txn [outbox] --rate [2000] --batch [128] --size [512B] --topics [3] --partitions [3]
                     --client-id [yardstick-outbox] (of the worker's producer and consumer)
                     --group-protocol classic|consumer [classic]  --linger [0] (of the worker's producer)
                     --overlap (txn: commit without waiting for the acks)
                     --drain [10] seconds that the worker may go on after the feeder has stopped
          produce    --producers [1] --partitions [3] --size [1KiB] --rate [0: as fast as possible]
                     --linger [5] --batch-size [16KiB] --compression [none] --max-bytes [8GB]
          consume    --consumers [1] --partitions [3] --size [1KiB] --bytes [500MB] --isolation [read_uncommitted]
          disk       write a block and fdatasync it; needs --dir FOLDER and no server
                     --size [4KiB] --preallocate [0]
          script     run one command line after another from standard input, without the word yardstick

        for every scenario:
          --warmup [5] --duration [20]  seconds          --replicas [0: the server's default]
          --label [A]  name in the report                --keep-topics
          --client-prop KEY=VALUE  one more setting of every client; may be given several times
          --rounds [1; 3 with --vs]
          --vs ADDRESS --vs-label [B]   runs rounds A, B, A, B ... and prints the ratios A ÷ B

        One line of JSON for each run goes to standard output, tables go to standard error.
        The exit status is 0, 1 if a run failed or found the stored data wrong, 2 for a wrong command line.
        """;

    private Main() { }

    public static void main(String[] arguments) throws Exception {
        if (arguments.length == 0 || arguments[0].matches("-h|--help|help")) {
            System.out.print(HELP);
            return;
        }
        try {
            if (arguments[0].equals("script")) {
                System.exit(script() ? 0 : 1);
            }
            System.exit(run(arguments[0], new Options(Arrays.asList(arguments).subList(1, arguments.length))) ? 0 : 1);
        } catch (Options.UsageException e) {
            System.err.println("yardstick: " + e.getMessage() + " (see: yardstick help)");
            System.exit(2);
        }
    }

    /** Runs the command lines on standard input in this JVM, which therefore needs only one warm-up. */
    private static boolean script() throws Exception {
        Marks.enable();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        boolean good = true;
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            List<String> words = Arrays.asList(line.strip().split("\\s+"));
            if (!line.isBlank()) {
                good &= run(words.get(0), new Options(words.subList(1, words.size())));
            }
        }
        return good;
    }

    private static boolean run(String name, Options options) throws Exception {
        Scenario scenario = scenario(name, options);
        Map<String, String> described = new LinkedHashMap<>(options.effective());
        List<Target> targets = targets(name, options);
        int rounds = options.number("rounds", targets.size() == 1 ? 1 : 3);
        options.rejectUnread();

        Report report = new Report(name, described);
        List<List<Result>> results = new ArrayList<>();
        targets.forEach(target -> results.add(new ArrayList<>()));
        boolean good = true;
        for (int round = 1; round <= rounds; round++) {
            for (int i = 0; i < targets.size(); i++) {
                Result result = attempt(scenario, targets.get(i));
                Marks.finish();
                report.run(targets.get(i), round, result);
                results.get(i).add(result);
                good &= !result.failed();
            }
        }
        if (targets.size() == 2) {
            report.ratios(targets.get(0), targets.get(1), results.get(0), results.get(1));
        }
        return good;
    }

    private static Scenario scenario(String name, Options options) {
        return switch (name) {
            case "txn" -> new TxnScenario(options, 0);
            case "txn-abort" -> new TxnScenario(options, 0.3);
            case "atomic" -> new AtomicScenario(options);
            case "outbox" -> new OutboxScenario(options);
            case "produce" -> new ProduceScenario(options);
            case "consume" -> new ConsumeScenario(options);
            case "disk" -> new DiskProbe(options);
            default -> throw new Options.UsageException("unknown scenario: " + name);
        };
    }

    private static List<Target> targets(String name, Options options) {
        Map<String, String> properties = new LinkedHashMap<>();
        for (String setting : options.all("client-prop")) {
            String[] parts = setting.split("=", 2);
            if (parts.length != 2) {
                throw new Options.UsageException("--client-prop is not KEY=VALUE: " + setting);
            }
            properties.put(parts[0], parts[1]);
        }
        List<Target> targets = new ArrayList<>();
        String address = name.equals("disk") ? "" : options.required("bootstrap");
        targets.add(new Target(options.text("label", "A"), address, properties));
        String other = options.text("vs", "");
        String otherLabel = options.text("vs-label", "B");
        if (!other.isEmpty()) {
            targets.add(new Target(otherLabel, other, properties));
        }
        return targets;
    }

    /** Turns an exception into a failed result, so that the other rounds still run. */
    private static Result attempt(Scenario scenario, Target target) throws InterruptedException {
        try {
            return scenario.run(target);
        } catch (InterruptedException e) {
            throw e;
        } catch (Exception e) {
            Result result = new Result();
            result.problem("broken off: " + e + (e.getCause() == null ? "" : ", caused by " + e.getCause()));
            return result;
        }
    }
}

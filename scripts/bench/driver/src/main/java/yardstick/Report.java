package yardstick;

import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** Prints one line of JSON for each run to standard output, and tables to standard error. */
final class Report {
    private final String scenario;
    private final Map<String, String> options;

    Report(String scenario, Map<String, String> options) {
        this.scenario = scenario;
        this.options = options;
    }

    void run(Target target, int round, Result result) {
        Map<String, Object> line = head(target);
        line.put("round", round);
        line.put("integrity", result.integrity());
        line.put("problems", result.problems());
        Map<String, Object> metrics = new LinkedHashMap<>();
        result.metrics().forEach((name, metric) -> metrics.put(name, metric.value()));
        line.put("metrics", metrics);
        line.put("options", options);
        System.out.println(Json.write(line));

        System.err.printf("%n%s  %s  round %d  integrity %s%n", scenario, target.label(), round, result.integrity());
        result.metrics().forEach((name, metric) -> System.err.printf(Locale.ROOT, "  %-22s %14.3f%n", name, metric.value()));
        result.problems().stream().limit(10).forEach(problem -> System.err.println("  ! " + problem));
    }

    /** Prints the ratio first / second of each metric, as its minimum, median and maximum over the rounds. */
    void ratios(Target first, Target second, List<Result> firsts, List<Result> seconds) {
        Map<String, Object> ratios = new LinkedHashMap<>();
        System.err.printf("%n%s  %s ÷ %s over %d rounds%n  %-22s %9s %9s %9s%n",
            scenario, first.label(), second.label(), firsts.size(), "", "min", "median", "max");
        firsts.get(0).metrics().forEach((name, metric) -> {
            List<Double> sorted = metric.kind() == Result.Kind.COUNT ? List.of() : ratiosOf(name, firsts, seconds);
            if (!sorted.isEmpty()) {
                double low = sorted.get(0);
                double middle = (sorted.get((sorted.size() - 1) / 2) + sorted.get(sorted.size() / 2)) / 2;
                double high = sorted.get(sorted.size() - 1);
                ratios.put(name, List.of(low, middle, high));
                System.err.printf(Locale.ROOT, "  %-22s %9.3f %9.3f %9.3f   %s%n", name, low, middle, high,
                    metric.kind() == Result.Kind.HIGHER_IS_BETTER ? "higher is better" : "lower is better");
            }
        });
        Map<String, Object> line = head(first);
        line.put("vs", second.label());
        line.put("vs_bootstrap", second.bootstrap());
        line.put("rounds", firsts.size());
        line.put("ratios_min_median_max", ratios);
        line.put("options", options);
        System.out.println(Json.write(line));
    }

    private static List<Double> ratiosOf(String name, List<Result> firsts, List<Result> seconds) {
        List<Double> ratios = new ArrayList<>();
        for (int i = 0; i < firsts.size(); i++) {
            Result.Metric first = firsts.get(i).metrics().get(name);
            Result.Metric second = seconds.get(i).metrics().get(name);
            if (first != null && second != null && second.value() != 0) {
                ratios.add(first.value() / second.value());
            }
        }
        ratios.sort(null);
        return ratios;
    }

    private Map<String, Object> head(Target target) {
        Map<String, Object> line = new LinkedHashMap<>();
        line.put("scenario", scenario);
        line.put("target", target.label());
        line.put("bootstrap", target.bootstrap());
        line.put("at", Instant.now().truncatedTo(ChronoUnit.SECONDS).toString());
        return line;
    }
}

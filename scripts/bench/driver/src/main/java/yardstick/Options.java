package yardstick;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The command line: {@code --name value}, {@code --name=value}, or {@code --name} alone for a switch.
 * The caller supplies each default. Every option that was read goes into the report with its value.
 */
final class Options {
    /** An invalid command line. */
    static final class UsageException extends RuntimeException {
        private static final long serialVersionUID = 1L;

        UsageException(String message) {
            super(message);
        }
    }

    private static final Pattern SIZE = Pattern.compile("(\\d+)(B|KB|MB|GB|KiB|MiB|GiB)?");

    private final Map<String, List<String>> given = new LinkedHashMap<>();
    private final Map<String, String> read = new LinkedHashMap<>();

    Options(List<String> arguments) {
        for (int i = 0; i < arguments.size(); i++) {
            String argument = arguments.get(i);
            if (!argument.startsWith("--")) {
                throw new UsageException("unexpected argument: " + argument);
            }
            String name = argument.substring(2);
            int equals = name.indexOf('=');
            if (equals >= 0) {
                put(name.substring(0, equals), name.substring(equals + 1));
            } else if (i + 1 < arguments.size() && !arguments.get(i + 1).startsWith("--")) {
                put(name, arguments.get(++i));
            } else {
                put(name, "true");
            }
        }
    }

    private void put(String name, String value) {
        given.computeIfAbsent(name, missing -> new ArrayList<>()).add(value);
    }

    /** Returns every value of an option that may be given several times. */
    List<String> all(String name) {
        List<String> values = given.getOrDefault(name, List.of());
        read.put(name, String.join(" ", values));
        return values;
    }

    /** Returns the value of an option. If it is given several times, the last value applies. */
    String text(String name, String fallback) {
        List<String> values = given.get(name);
        String value = values == null ? fallback : values.get(values.size() - 1);
        read.put(name, value);
        return value;
    }

    String required(String name) {
        String value = text(name, null);
        if (value == null) {
            throw new UsageException("--" + name + " is missing");
        }
        return value;
    }

    boolean flag(String name) {
        return Boolean.parseBoolean(text(name, "false"));
    }

    int number(String name, int fallback) {
        return (int) fraction(name, fallback, true);
    }

    double fraction(String name, double fallback) {
        return fraction(name, fallback, false);
    }

    private double fraction(String name, double fallback, boolean whole) {
        String value = text(name, whole ? Integer.toString((int) fallback) : Double.toString(fallback));
        try {
            return whole ? Integer.parseInt(value) : Double.parseDouble(value);
        } catch (NumberFormatException e) {
            throw new UsageException("--" + name + " is not a number: " + value);
        }
    }

    /** Parses a size such as 512, 100B, 1KiB, 1MB (a million bytes) or 1MiB. */
    long bytes(String name, String fallback) {
        String value = text(name, fallback);
        Matcher matcher = SIZE.matcher(value);
        if (!matcher.matches()) {
            throw new UsageException("--" + name + " is not a size: " + value);
        }
        String unit = matcher.group(2) == null ? "B" : matcher.group(2);
        long factor = unit.equals("B") ? 1 : (long) Math.pow(unit.endsWith("iB") ? 1024 : 1000, "KMG".indexOf(unit.charAt(0)) + 1);
        return Long.parseLong(matcher.group(1)) * factor;
    }

    /** Returns the options read so far, defaults included. */
    Map<String, String> effective() {
        return read;
    }

    /** Rejects unknown options. Call it after all options have been read. */
    void rejectUnread() {
        TreeSet<String> unknown = new TreeSet<>(given.keySet());
        unknown.removeAll(read.keySet());
        if (!unknown.isEmpty()) {
            throw new UsageException("unknown option here: --" + String.join(", --", unknown));
        }
    }
}

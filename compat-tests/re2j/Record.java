import com.google.re2j.Pattern;
import com.google.re2j.PatternSyntaxException;
import java.io.PrintStream;
import java.lang.reflect.Field;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;

/** Prints RE2J's Unicode classes, or its answers to chosen and generated patterns. See README.md. */
public class Record {
    static final PrintStream OUT = new PrintStream(System.out, false, StandardCharsets.UTF_8);

    /** Each pattern is matched against these texts, and against its own source. */
    static final List<String> TEXTS = List.of(
        "", "a", "b", "A", "k", "S", "_", "0", "7", "-", ".", "&", "~", "[", "]", "{", "<", "^", ":", "\\", " ", "\n",
        "\013", "\0", "aa", "ab", "Ab", "ba", "a0", "a-", "a{", "a]", "a\n", "\na", "aaa", "a.b", "a b", "a\nb",
        "shop.eu", "shopXeu", "\u00e9", "\u00c9", "a\u00e9", "\u00df", "\u0131", "\u017f", "\u212a", "\u03c2", "\u03a3",
        "\u0663", "\u00a0", "\u4e2d", "\u20ba", "\ud83d\ude00", "\ud83d\ude01", "\udbff\udfff");

    static final List<String> CHOSEN = words("""
        \\Qshop.\\E.* \\Qa.b \\Qa\\E* a\\Q\\E* \\Q\\E* a*\\Q\\E* \\Q\\\\E \\E [\\Qa\\E] (?i)\\Qab\\E \\141 \\0 \\08 \\60
        \\1 \\18 \\8 \\351 \\1410 \\x61 \\x6 \\x+6 \\x{e9} \\x{+61} \\x{} \\x{000000000061} \\x{10ffff} \\x{110000}
        \\x{d800} [^\\x{d800}] \\u00e9 \\d \\D \\w+ \\W \\s \\S \\v a\\b. a\\B. \\< \\> \\_ \\\u00e9 \\ \\C \\Z \\h \\e
        [[:alpha:]] [[:^alpha:]] [[:space:]] [[:word:]] [[:nope:]] [[:]] [[:a] [:alpha:] [[:alpha:]-b] [a-[:alpha:]]
        \\pL \\PL \\p{^L} \\P{^Lu} \\p{Greek} \\p{greek} \\p{IsGreek} \\p{Letter} \\p{Any} \\p{Unknown} \\p{Sc} \\p{So}
        \\p{Cn} \\p{Cs} \\p \\p{L \\p^ (?i)\\p{Lu} (?i)\\P{Lu} (?i)\\W (?i)[^k] (?i)\\x{3c3} (?i)i (?i)\\x{1e9e}
        (?i)a|b (a(?i))b (?i:a)b (?i-i)a (?) (?-) (?i-) (?--i) (?ii)a (?x)a (?u)a (?R)a (?U)a+ (?s). (?m)a$\\s^b a$\\s
        (?P<n>a) (?<n>a) (?P<1>a) (?P<n>a)(?P<n>b) (?P<>a) (?P<a.b>a) (?P=n) (?=a) (?<=a)b (?#a) a{ a{,2} a{2 a{02}
        a{1,2,3} {a} {2} a{2} a{2,} a{2,1} a{0} a{0,1000} a{1001} a{1001,} a{99999999999} a{2}{2} a{+ a** a*+ a*? a*??
        a*(?i)* ^* \\b+ (|a) (*) a|* a)(b [[] [[a]] []] [^]] [] [^] [a&&b] [a--b] [+--] [a~~b] [a-] [-a] [a-b-c] [\\d-a]
        [a-\\d] [\\b] [b-a] [^\\s\\S] [^\\D] (a{1,30}){1,30}
        """);

    static final List<String> TOKENS = words("""
        a a a b b A k s 0 7 - _ . . . & ~ < : , } ] { \u00e9 \u03c3 \u212a ^ $ | | * * + ? ? *? {2} {0,1} {1,} {,1} {01}
        ( ) [ (?i) (?s) (?m) (?-i) (?U) \\ \\Q \\E \\Qa.\\E \\A \\z \\b \\B \\d \\D \\w \\W \\s \\S \\n \\. \\- \\< \\0
        \\141 \\1 \\x41 \\x{e9} \\pL \\PL \\pN \\p{Lu} \\P{Lu} \\p{^Greek} \\p{Latin} \\p{Common} \\pS
        """);
    static final List<String> MEMBERS = words("""
        a b k S 0 - - ^ [ ] : . && -- ~~ a-z A-Z 0-9 !-~ \u00e0-\u03c9 \\] \\- \\n \\d \\D \\w \\W \\s \\S \\141
        \\x{17f} \\pL \\P{Lu} \\p{Han} [:alpha:] [:^lower:] [:punct:] [:space:] [:upper:] [:print:] [:cntrl:] [:blank:]
        [:graph:] [:xdigit:] [:^ascii:] [:alnum:] [:digit:] [: :]
        """);
    static final List<String> GROUPS = words("( ( (?: (?i: (?s: (?m: (?-i: (?is-m: (?P<n> (?<m>");

    public static void main(String[] args) throws ReflectiveOperationException {
        if (args.length == 1 && args[0].equals("classes")) {
            classes();
        } else if (args.length == 3 && args[0].equals("answers")) {
            answers(Integer.parseInt(args[1]), new Random(Long.parseLong(args[2])));
        } else {
            System.err.println("usage: Record.java classes | answers COUNT SEED");
            System.exit(2);
        }
        OUT.flush();
    }

    static List<String> words(String text) {
        return List.of(text.strip().split("\\s+"));
    }

    @SuppressWarnings("unchecked")
    static void classes() throws ReflectiveOperationException {
        Map<String, int[][]> tables = new TreeMap<>();
        for (String name : List.of("CATEGORIES", "SCRIPTS")) {
            Field field = Class.forName("com.google.re2j.UnicodeTables").getDeclaredField(name);
            field.setAccessible(true);
            tables.putAll((Map<String, int[][]>) field.get(null));
        }
        OUT.println("# Generated: see compat-tests/re2j/README.md. The general categories and scripts of the Unicode");
        OUT.println("# Character Database 6.0, as RE2J has them: a name, then ranges of hexadecimal code points.");
        tables.forEach((name, table) -> {
            BitSet members = new BitSet();
            for (int[] row : table) {
                for (int member = row[0]; member <= row[1]; member += row[2]) members.set(member);
            }
            OUT.print(name);
            for (int first = members.nextSetBit(0), last; first >= 0; first = members.nextSetBit(last + 1)) {
                last = members.nextClearBit(first) - 1;
                OUT.printf(first == last ? " %x" : " %x-%x", first, last);
            }
            OUT.println();
        });
    }

    static void answers(int count, Random random) {
        Set<String> patterns = new LinkedHashSet<>(CHOSEN);
        int total = patterns.size() + count;
        while (patterns.size() < total) patterns.add((random.nextInt(5) == 0 ? "(?i)" : "") + sequence(random, 2));
        OUT.println("# Generated: see compat-tests/re2j/README.md. First the texts, as hexadecimal code points. Then");
        OUT.println("# RE2J's answer to each pattern: `refused`, or a bit for each text and for the pattern itself.");
        OUT.println(TEXTS.stream().map(Record::codePoints).collect(Collectors.joining(",")));
        for (String pattern : patterns) OUT.println(answer(pattern) + " " + pattern);
    }

    static String codePoints(String text) {
        return text.codePoints().mapToObj(Integer::toHexString).collect(Collectors.joining(" "));
    }

    static String answer(String source) {
        try {
            Pattern pattern = Pattern.compile(source);
            List<String> texts = new ArrayList<>(TEXTS);
            texts.add(source);
            long bits = 0;
            for (int n = 0; n < texts.size(); n++) bits |= pattern.matcher(texts.get(n)).matches() ? 1L << n : 0;
            return Long.toHexString(bits);
        } catch (PatternSyntaxException refused) {
            return "refused";
        }
    }

    static String sequence(Random random, int depth) {
        StringBuilder out = new StringBuilder();
        for (int left = 1 + random.nextInt(depth + 2); left > 0; left--) {
            int kind = random.nextInt(10);
            if (kind < 2) {
                out.append(random.nextInt(3) == 0 ? "[^" : "[");
                for (int members = 1 + random.nextInt(3); members > 0; members--) out.append(pick(random, MEMBERS));
                out.append(']');
            } else if (kind == 2 && depth > 0) {
                out.append(pick(random, GROUPS)).append(sequence(random, depth - 1)).append(')');
            } else {
                out.append(pick(random, TOKENS));
            }
            // Without these, few patterns would match any of the short texts.
            if (random.nextInt(3) == 0) out.append(pick(random, List.of("?", "*", "|")));
        }
        return out.toString();
    }

    static String pick(Random random, List<String> from) {
        return from.get(random.nextInt(from.size()));
    }
}

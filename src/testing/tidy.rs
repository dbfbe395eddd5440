//! Tests of the repository's rules: imports between modules, the lengths of files, functions and comments, file names,
//! references to source files, and the wording of help texts and test names.
//!
//! They read the sources as text. An exception is a line in this file, with its reason.
//!
//! They and their neighbours check, among others:
//!
//! - Inside `log`, `api` and `segments`, no file imports from a higher layer of `layers.txt`. No import cycle spans two
//!   folders, except between a folder's `mod.rs` and the files below it.
//! - A production file begins with a `//!` header, and has at most 500 lines before its inline tests.
//! - A function has at most 70 lines, and a comment at most 120 columns.
//! - `api`, `leader`, `log` and `segments` each have at most 12 files of their own; the rest are in folders by subject.
//! - `Leader` has at most 70 methods, and every declared dependency is used.
//! - Rust files that comments and documents name exist, and only the benchmark tables have dates.

use std::path::{Path, PathBuf};

/// Lines of a file without its tests.
const FILE_LINES_MAX: usize = 500;
/// Lines of a function.
const FUNCTION_LINES_MAX: usize = 70;
/// Characters of a comment line.
const COMMENT_COLUMNS_MAX: usize = 120;
/// Production files directly in each of [`LARGE_MODULES`].
const FOLDER_FILES_MAX: usize = 12;
/// The modules whose files are grouped by subject.
const LARGE_MODULES: &[&str] = &["api", "leader", "log", "segments"];
/// Methods of `Leader`, each of which may touch all of its fields.
const LEADER_METHODS_MAX: usize = 70;
/// Functions that may be longer, at most 2 % of all: (file, function, why).
const LONG_FUNCTIONS: &[(&str, &str, &str)] = &[];

/// Each module, and the modules that it may import (docs/internals/architecture.md).
const IMPORTS: &[(&str, &[&str])] = &[
    ("types", &[]),
    ("config", &["types"]),
    ("state", &["types"]),
    ("leader", &["types", "config", "state"]),
    ("schemas", &[]),
    ("registry", &["types", "schemas"]),
    ("disk", &[]),
    ("os", &[]),
    ("wal", &["types", "disk", "os"]),
    ("egress", &[]),
    ("traces", &["types", "config", "os"]),
    ("tls", &["types", "config"]),
    ("sasl", &["types", "config", "tls"]),
    ("store", &["types", "disk", "os", "tls"]),
    // `state::command::Effects` is what the segments follow; nothing else of the state.
    ("segments", &["types", "config", "disk", "os", "state", "store"]),
    // `disk`: the log opens the wal on the node's disk, and keeps `node.json` beside it.
    (
        "log",
        &[
            "types", "config", "state", "leader", "wal", "segments", "disk", "os", "traces", "tls", "sasl", "store",
            "egress",
        ],
    ),
    ("read", &["types", "config", "state", "segments"]),
    ("api", &["types", "config", "leader", "log", "read", "state", "traces", "sasl", "tls", "egress"]),
    ("net", &["types", "config", "api", "log", "traces", "tls", "egress"]),
    ("admin", &["types", "config", "log", "state", "leader", "read", "registry", "sasl", "tls", "egress"]),
    ("http", &["types", "config", "state", "api", "read", "registry", "schemas", "sasl", "tls"]),
    ("client", &["types", "config", "sasl", "tls"]),
    ("link", &["types", "config", "state", "leader", "read", "registry", "api", "client"]),
    (
        "cli",
        &[
            "types", "config", "server", "wal", "segments", "log", "disk", "state", "sasl", "tls", "store", "client",
            "schemas", "link",
        ],
    ),
];

/// Crates that only these modules may name.
const CRATES: &[(&str, &[&str])] = &[
    ("openraft", &["log"]),
    ("kafka_protocol", &["api", "segments", "cli", "http", "client", "link"]),
    (
        "tokio",
        &[
            "os", "sim", "log", "read", "api", "net", "admin", "cli", "server", "egress", "traces", "tls", "sasl",
            "store", "http", "link", "testing",
        ],
    ),
    ("prost_reflect", &["schemas"]),
    ("protox_parse", &["schemas"]),
    ("object_store", &["store"]),
    ("dashmap", &["segments", "read", "log", "net", "api"]),
    (
        "metrics",
        &["log", "read", "segments", "api", "net", "admin", "wal", "egress", "traces", "tls", "sasl", "store", "http"],
    ),
];

/// Dependencies that are declared only to turn on a feature for another one.
const FOR_FEATURES: &[&str] = &["pkcs5"];

/// File and folder names that say nothing.
const EMPTY_NAMES: &[&str] = &["utils", "util", "common", "helpers", "helper", "manager", "service", "misc"];

/// Phrases that help texts and test names may not contain. Name the actor and the response or error instead.
const VAGUE_PHRASES: &[&str] = &["anew", "whoever", "somebody", "is told"];

struct Source {
    /// Path below `src`, with `/`.
    path: String,
    /// First folder, or the file's stem.
    module: String,
    /// Lines in front of the inline tests.
    lines: Vec<String>,
}

impl Source {
    fn new(path: String, text: &str) -> Self {
        let module = path.split('/').next().expect("not empty").trim_end_matches(".rs").to_owned();
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        let tests = lines.windows(2).position(|pair| pair[0] == "#[cfg(test)]" && opens_inline_module(&pair[1]));
        Self { path, module, lines: lines[..tests.unwrap_or(lines.len())].to_vec() }
    }
}

/// Whether a line opens a module in place: `mod tests {`, whatever its visibility. `mod tests;` is a file of its own.
fn opens_inline_module(line: &str) -> bool {
    line.ends_with('{') && line.split_whitespace().any(|word| word == "mod")
}

fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    collect(&root, "rs", &mut files);
    files.sort();
    files
        .into_iter()
        .map(|file| {
            let path = file.strip_prefix(&root).expect("below src").to_string_lossy().replace('\\', "/");
            Source::new(path, &std::fs::read_to_string(&file).expect("readable source"))
        })
        .filter(|source| !is_test(&source.path))
        .collect()
}

fn is_test(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    name == "tests.rs"
        || name.ends_with("_tests.rs")
        || path.contains("/tests/")
        || ["testing/layers.rs", "testing/tidy.rs"].contains(&path)
        || name == "golden.rs"
}

fn collect(folder: &Path, extension: &str, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("readable folder") {
        let path = entry.expect("readable entry").path();
        if path.is_dir() {
            collect(&path, extension, files);
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
}

/// The code of a line, without what stands behind `//`.
fn code(line: &str) -> &str {
    line.split("//").next().unwrap_or("")
}

fn assert_none(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

#[test]
fn modules_import_only_what_the_architecture_allows() {
    let mut problems = Vec::new();
    for source in sources() {
        let Some((_, allowed)) = IMPORTS.iter().find(|(module, _)| *module == source.module) else { continue };
        for (number, line) in source.lines.iter().enumerate() {
            for part in code(line).split("crate::").skip(1) {
                let module: String = part.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
                let known = IMPORTS.iter().any(|(name, _)| *name == module) || module == "server";
                if known && module != source.module && !allowed.contains(&module.as_str()) {
                    problems.push(format!("{}:{}: {} may not import {module}", source.path, number + 1, source.module));
                }
            }
        }
    }
    assert_none(&problems);
}

#[test]
fn every_declared_dependency_is_used() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |file: &PathBuf| std::fs::read_to_string(file).expect("readable file");
    let manifest: toml::Table = read(&root.join("Cargo.toml")).parse().expect("valid TOML");
    let mut files = Vec::new();
    collect(&root.join("src"), "rs", &mut files);
    collect(&root.join("compat-tests/rust/wire"), "rs", &mut files);
    let with_tests: Vec<String> = files.iter().map(read).collect();
    let production: Vec<String> = sources().iter().map(|source| source.lines.join("\n")).collect();
    for (table, texts) in [("dependencies", production), ("dev-dependencies", with_tests)] {
        let lines = texts.iter().flat_map(|text| text.lines()).map(code);
        let paths = lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)));
        let used: Vec<&str> = paths.filter_map(|path| Some(path.trim_start_matches(':').split_once("::")?.0)).collect();
        let is_used = |name: &str| {
            // The library of `md-5` is `md5`.
            ["_", ""].iter().any(|it| used.contains(&name.replace('-', it).as_str())) || FOR_FEATURES.contains(&name)
        };
        let unused = manifest[table].as_table().expect("a table").keys().filter(|name| !is_used(name));
        assert_none(&unused.map(|name| format!("{table}: nothing uses {name}")).collect::<Vec<_>>());
    }
}

#[test]
fn restricted_crates_are_used_only_in_their_allowed_modules() {
    let mut problems = Vec::new();
    for source in sources() {
        for (number, line) in source.lines.iter().enumerate() {
            for (name, modules) in CRATES {
                let named = code(line).contains(&format!("{name}::")) && !code(line).contains(&format!("::{name}::"));
                let ours = code(line).contains(&format!("_{name}::"));
                if named && !ours && !modules.contains(&source.module.as_str()) {
                    problems.push(format!("{}:{}: {name} is not for {}", source.path, number + 1, source.module));
                }
            }
        }
    }
    assert_none(&problems);
}

#[test]
fn source_files_stay_within_the_line_limit() {
    let problems: Vec<String> = sources()
        .iter()
        .filter(|source| source.lines.len() > FILE_LINES_MAX)
        .map(|source| format!("{}: {} lines, at most {FILE_LINES_MAX}", source.path, source.lines.len()))
        .collect();
    assert_none(&problems);
}

#[test]
fn large_modules_are_grouped_by_subject() {
    let sources = sources();
    for module in LARGE_MODULES {
        let files = sources.iter().filter(|source| source.module == *module && source.path.matches('/').count() == 1);
        let files: Vec<_> = files.map(|source| &source.path).collect();
        assert!(files.len() <= FOLDER_FILES_MAX, "more than {FOLDER_FILES_MAX} files: {files:?}");
    }
}

#[test]
fn every_source_file_starts_with_a_module_comment() {
    let problems: Vec<String> = sources()
        .iter()
        .filter(|source| !source.lines.first().is_some_and(|line| line.starts_with("//!")))
        .map(|source| format!("{}: opens without //!", source.path))
        .collect();
    assert_none(&problems);
}

#[test]
fn no_file_or_folder_has_a_generic_name_like_utils() {
    let problems: Vec<String> = sources()
        .iter()
        .filter(|source| source.path.trim_end_matches(".rs").split('/').any(|name| EMPTY_NAMES.contains(&name)))
        .map(|source| format!("{}: a name that says nothing", source.path))
        .collect();
    assert_none(&problems);
}

/// (function, lines) of a formatted source: rustfmt puts the closing brace under the line that opened the function.
fn functions(source: &Source) -> Vec<(String, usize)> {
    let mut found = Vec::new();
    for (start, line) in source.lines.iter().enumerate() {
        let trimmed = line.trim_start();
        let indent = line.len() - trimmed.len();
        let Some(position) = trimmed.find("fn ") else { continue };
        let before = &trimmed[..position];
        let keywords =
            before.strip_prefix("pub(").and_then(|rest| rest.split_once(')')).map_or(before, |(_, rest)| rest);
        let words = ["pub", "async", "const", "unsafe", "extern", "\"C\""];
        if !keywords.split_whitespace().all(|word| words.contains(&word)) {
            continue;
        }
        let name = trimmed[position + 3..].split(['(', '<']).next().unwrap_or("").to_owned();
        let closing = format!("{}}}", " ".repeat(indent));
        let end = source.lines[start..]
            .iter()
            .position(|l| *l == closing || (l.ends_with(';') && l.len() - l.trim_start().len() == indent));
        if let Some(length) = end {
            found.push((name, length + 1));
        }
    }
    found
}

#[test]
fn functions_stay_within_the_line_limit() {
    let mut problems = Vec::new();
    let mut count = 0;
    for source in sources() {
        for (name, lines) in functions(&source) {
            count += 1;
            let excused = LONG_FUNCTIONS.iter().any(|(path, function, _)| *path == source.path && *function == name);
            if lines > FUNCTION_LINES_MAX && !excused {
                problems.push(format!("{}: fn {name} has {lines} lines, at most {FUNCTION_LINES_MAX}", source.path));
            }
        }
    }
    assert_none(&problems);
    assert!(LONG_FUNCTIONS.len() * 50 <= count, "more than 2 % of {count} functions are excused");
}

#[test]
fn the_leader_stays_within_its_method_limit() {
    let mut methods = Vec::new();
    for mut source in sources() {
        let mut is_inside = false;
        source.lines.retain(|line| {
            let opens = line.starts_with("impl") && (line.ends_with(" Leader {") || line.ends_with("::Leader {"));
            is_inside = opens || is_inside && line != "}";
            is_inside
        });
        methods.extend(functions(&source).into_iter().map(|(name, _)| name));
    }
    assert!(methods.iter().any(|name| name == "handle"), "the methods were not found");
    assert!(methods.len() <= LEADER_METHODS_MAX, "{} methods; move some to a handler: {methods:?}", methods.len());
}

#[test]
fn no_subject_of_the_leader_names_the_leader() {
    let is_subject = |source: &Source| source.module == "leader" && source.path.matches('/').count() > 1;
    let subjects: Vec<_> = sources().into_iter().filter(is_subject).map(|it| (it.path, it.lines.join("\n"))).collect();
    let leader = regex::Regex::new(r"\bLeader\b").unwrap();
    assert_none(&lines_where(&subjects, |_, line| leader.is_match(code(line))));
}

/// Returns the path and text of every file with this extension in `folder` of the repository, tests included.
fn texts(folder: &str, extension: &str) -> Vec<(String, String)> {
    let (root, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")), Vec::new());
    collect(&root.join(folder), extension, &mut files);
    let read = |file: &PathBuf| {
        let path = file.strip_prefix(root).expect("below the root").display().to_string();
        (path, std::fs::read_to_string(file).expect("readable text"))
    };
    files.iter().map(read).collect()
}

/// Returns `path:line` of every line for which `is_wrong` holds.
fn lines_where(texts: &[(String, String)], is_wrong: impl Fn(&str, &str) -> bool) -> Vec<String> {
    let lines = texts.iter().flat_map(|(path, text)| (1..).zip(text.lines()).map(move |line| (path, line)));
    let wrong = lines.filter(|(path, (_, line))| is_wrong(path, line));
    wrong.map(|(path, (number, line))| format!("{path}:{number}: {}", line.trim())).collect()
}

#[test]
fn comments_stay_within_the_column_limit() {
    let is_long =
        |_: &str, line: &str| line.trim_start().starts_with("//") && line.chars().count() > COMMENT_COLUMNS_MAX;
    assert_none(&lines_where(&[texts("src", "rs"), texts("compat-tests/rust/wire", "rs")].concat(), is_long));
}

#[test]
fn source_files_that_comments_and_documents_name_exist() {
    let sources = [texts("src", "rs"), texts("compat-tests/rust/wire", "rs")].concat();
    let file = regex::Regex::new(r"`([a-z0-9_/-]+\.rs)`").unwrap();
    let exists = |name: &str| sources.iter().any(|(path, _)| path == name || path.ends_with(&format!("/{name}")));
    let names_missing = |_: &str, line: &str| file.captures_iter(line).any(|name| !exists(&name[1]));
    assert_none(&lines_where(&[sources.clone(), texts("docs", "md")].concat(), names_missing));
}

/// Whether a sentence or a snake-case name contains one of [`VAGUE_PHRASES`] as whole words.
fn is_vague(text: &str) -> bool {
    let words: Vec<&str> = text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let spaced = format!(" {} ", words.join(" ").to_lowercase());
    VAGUE_PHRASES.iter().any(|phrase| spaced.contains(&format!(" {phrase} ")))
}

/// Returns `path: match` for every vague match of `pattern`, which must match somewhere.
fn vague_matches(texts: &[(String, String)], pattern: &str) -> Vec<String> {
    let pattern = regex::Regex::new(pattern).unwrap();
    assert!(texts.iter().any(|(_, text)| pattern.is_match(text)), "nothing matches {pattern}");
    let mut problems = Vec::new();
    for (path, text) in texts {
        for found in pattern.find_iter(text).filter(|found| is_vague(found.as_str())) {
            problems.push(format!("{path}: one of {VAGUE_PHRASES:?} in {}", found.as_str()));
        }
    }
    problems
}

#[test]
fn help_texts_have_no_vague_phrases() {
    // Other tests keep these pages equal to the metric help and the setting descriptions in the source.
    let mut pages = texts("docs", "md");
    pages.retain(|(path, _)| {
        ["docs/reference/metrics.md", "docs/reference/settings.md", "docs/reference/setting-names.md"]
            .contains(&path.as_str())
    });
    let mut problems = vague_matches(&pages, r"(?m)^\|.*");
    // DescribeConfigs returns the strings of the tables, and clap turns doc comments into `--help`.
    problems.extend(vague_matches(&texts("src/types/settings", "rs"), r#"".*""#));
    problems.extend(vague_matches(&texts("src/cli", "rs"), r"(///.*\s+)+"));
    assert_none(&problems);
}

#[test]
fn test_names_have_no_vague_phrases() {
    let sources = [texts("src", "rs"), texts("compat-tests/rust/wire", "rs")].concat();
    let mut problems = vague_matches(&sources, r"#\[(tokio::)?test\b(?s:.*?)fn \w+");
    let golden_scripts = texts("src", "txt").into_iter().map(|(path, _)| path);
    problems.extend(golden_scripts.filter(|path| is_vague(path)));
    assert_none(&problems);
}

#[test]
fn vague_phrases_match_whole_words_across_separators() {
    assert!(is_vague("a_client_is_told_so") && is_vague("/// Whoever leads") && is_vague("it is\n    /// told"));
    assert!(!is_vague("a_new_leader") && !is_vague("this told"));
}

#[test]
fn only_the_benchmark_tables_have_dates() {
    let date = regex::Regex::new(r"20[0-9]{2}-[01][0-9]-[0-3][0-9]").unwrap();
    let is_dated = |path: &str, line: &str| path != "docs/reference/benchmarks.md" && date.is_match(line);
    assert_none(&lines_where(&texts("docs", "md"), is_dated));
}

#[test]
fn function_lengths_are_measured_without_inline_tests() {
    let code = "pub(in crate::x) async fn a() {\n    b();\n}\nfn c(d: u8) -> u8;\n";
    let all = [("a".to_owned(), 3), ("c".to_owned(), 1)];
    assert_eq!(functions(&Source::new("x.rs".into(), code)), all);
    // Tests in a file of their own, or a test-only item, do not end what is measured; tests in place do.
    for before in
        ["#[cfg(test)]\nmod tests;\n", "#[cfg(test)]\npub mod golden;\n", "#[cfg(test)]\nuse x::{\n    y,\n};\n"]
    {
        assert_eq!(functions(&Source::new("x.rs".into(), &format!("{before}{code}"))), all, "{before}");
    }
    for tests in ["mod tests {", "pub(crate) mod sample {"] {
        let source = Source::new("x/y.rs".into(), &format!("{code}#[cfg(test)]\n{tests}\nfn d() {{\n}}\n"));
        assert_eq!((functions(&source), source.module.as_str()), (all.to_vec(), "x"), "{tests}");
    }
}

//! What the pages tell their readers to type is typed here, in the order of the pages, in one directory, with `katomic` on the path.
//!
//! Whatever stands in an indented block is a command, and so is a line of a fence that begins with a program of ours or curl. It runs
//! against a node of this test, or is named in [`NOT_RUN`] with the reason. Commands within a sentence, and scripts, which take minutes
//! to hours, are held against what the program or the script says of itself.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::client::{Broker, asked, port, until};
use super::cluster::{Cluster, produce_somewhere};

/// The sections of `operations.md` whose commands need a stopped member of a cluster, and have a test of their own.
const PROCEDURES: [&str; 2] = ["Open a copy", "Recover from a lost majority"];

/// Lines of blocks that are not run, and why.
const NOT_RUN: &[(&str, &str)] = &[
    (
        "cargo run --release -- serve",
        "builds for minutes, and takes the default ports; the same program is what runs here",
    ),
    ("systemctl restart katomic", "a service of the reader's machine"),
    ("systemctl reload katomic", "likewise; `reloading.rs` sends what it sends"),
    (
        "docker run -d -p 127.0.0.1:4318:4318 -p 127.0.0.1:16686:16686 jaegertracing/jaeger",
        "somebody else's program, which Docker fetches",
    ),
    (
        "OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:4318 OTEL_TRACES_SAMPLER_ARG=1 katomic serve",
        "takes the default ports; `traces.rs` starts a node with these variables",
    ),
    ("image: katomic", "a line of a compose file, which docker/test.sh runs"),
];

/// What is typed first, so that there is something to look at.
const BEFORE: &[(&str, &str)] =
    &[("katomic group describe billing", "katomic group reset billing --topic orders --to latest --execute")];

/// Commands that go on until they are broken off. Here they are once they have said something.
const ENDLESS: &[&str] = &["katomic topic consume orders --follow", "katomic top"];

/// Names in capitals, ellipses and long waits, and what is typed in their place.
const TYPED_AS: &[(&str, &str)] = &[("bench --clients 10", "bench --clients 10 --seconds 1")];

struct Line {
    page: PathBuf,
    text: String,
}

/// The pages for users and operators.
fn pages() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut docs: Vec<PathBuf> = std::fs::read_dir(root.join("src/docs"))
        .expect("they are there")
        .map(|entry| entry.expect("it is there").path())
        .filter(|path| path.extension().is_some_and(|kind| kind == "md"))
        .collect();
    docs.sort();
    let readmes = ["README.md", "docker/README.md", "grafana/README.md", "compat-tests/README.md"];
    readmes.iter().map(|page| root.join(page)).chain(docs).collect()
}

/// Returns the commands outside [`PROCEDURES`].
fn commands() -> Vec<Line> {
    all_commands().into_iter().filter(|(section, _)| !PROCEDURES.contains(&section.as_str())).map(|it| it.1).collect()
}

/// The commands of the blocks of all pages, each as one line of a shell without its comment, and their sections' titles.
fn all_commands() -> Vec<(String, Line)> {
    let mut found = Vec::new();
    for page in pages() {
        let text = std::fs::read_to_string(&page).expect("it is there");
        let (mut fenced, mut command, mut section) = (false, String::new(), "");
        for line in text.lines() {
            section = line.strip_prefix("## ").unwrap_or(section);
            if line.starts_with("```") {
                fenced = !fenced;
                continue;
            }
            let ours = ["katomic ", "curl ", "scripts/"].iter().any(|program| line.starts_with(program));
            let Some(typed) = (if fenced { ours.then_some(line) } else { line.strip_prefix("    ") }) else { continue };
            let typed = typed.split(" # ").next().expect("there is a first part").trim();
            command = format!("{command} {}", typed.trim_end_matches('\\').trim()).trim().to_owned();
            let open = typed.ends_with('\\') || (command.starts_with("for ") && !command.ends_with("done"));
            if !open {
                found.push((section.to_owned(), Line { page: page.clone(), text: std::mem::take(&mut command) }));
            } else if !typed.ends_with('\\') && !typed.ends_with("do") && !typed.ends_with('&') {
                command.push(';');
            }
        }
        assert_eq!(command, "", "{}: a command that does not end", page.display());
    }
    found
}

/// A directory to type in, and a node to talk to. What was started in it ends with it.
struct Terminal {
    dir: tempfile::TempDir,
    kafka: String,
    admin: String,
    running: Vec<Child>,
}

impl Terminal {
    fn new(kafka: &str, admin: &str) -> Self {
        let dir = tempfile::tempdir().expect("there is room");
        Self { dir, kafka: kafka.to_owned(), admin: admin.to_owned(), running: Vec::new() }
    }

    /// Starts it in a process group of its own; what it says goes to a file, which processes in the background may keep open.
    fn start(&self, command: &str) -> Child {
        let mut command = command.replace("curl ", "curl --fail --silent --show-error ");
        for default in ["127.0.0.1:9644", "localhost:9644"] {
            command = command.replace(default, &self.admin);
        }
        for (written, typed) in TYPED_AS {
            command = command.replace(written, typed);
        }
        // A new file: what runs in the background goes on writing to its own.
        let said = self.dir.path().join("said");
        let _ = std::fs::remove_file(&said);
        let said = std::fs::File::create(said).expect("there is room");
        let programs = Path::new(env!("CARGO_BIN_EXE_katomic")).parent().expect("it is in a directory").display();
        let path = format!("{programs}:{}", std::env::var("PATH").expect("there is one"));
        Command::new("sh")
            .args(["-c", &command])
            .current_dir(self.dir.path())
            .envs([("PATH", path.as_str()), ("KATOMIC_BOOTSTRAP", &self.kafka), ("KATOMIC_ADMIN_ADDR", &self.admin)])
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(said.try_clone().expect("it is open"))
            .stderr(said)
            .spawn()
            .expect("there is a shell")
    }

    fn said(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("said")).expect("a command was typed")
    }

    /// Whether it works.
    fn works(&self, command: &str) -> bool {
        self.start(command).wait().expect("it was started").success()
    }

    fn must_work(&self, command: &str, page: &Path) {
        assert!(self.works(command), "{}: `{command}` fails: {}", page.display(), self.said());
    }
}

/// Ends a shell and all that it has started.
fn end(mut shell: Child) {
    let group = format!("-{}", shell.id());
    let _ = Command::new("sh").args(["-c", "kill -KILL \"$0\"", &group]).stderr(Stdio::null()).status();
    let _ = shell.wait();
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.running.drain(..).for_each(end);
    }
}

/// Those of several nodes, which have a test of their own.
fn of_several_nodes(command: &str) -> bool {
    ["for n in", "katomic serve", "katomic cluster add", "katomic cluster remove", "katomic cluster maintenance"]
        .iter()
        .any(|begin| command.starts_with(begin))
}

/// The data of a node can be read once it has stopped.
fn of_a_stopped_node(command: &str) -> bool {
    command.starts_with("katomic check")
}

fn is_a_script(command: &str) -> bool {
    command.split(' ').any(|word| word.starts_with("scripts/") || word.starts_with("compat-tests/"))
}

#[test]
fn commands_of_the_pages_work() {
    if std::env::var("BOOTSTRAP").is_ok() {
        return;
    }
    let settings = tempfile::NamedTempFile::new().expect("there is room");
    let mut broker = Broker::start_with_file(settings.path());
    let terminal = Terminal::new(broker.addr(), broker.admin().expect("ours"));
    let data = broker.data_dir().expect("ours");
    std::os::unix::fs::symlink(data, terminal.dir.path().join("katomic-data")).expect("there is room");
    let mut all = commands();
    all.sort_by_key(|line| of_a_stopped_node(&line.text));
    for (listed, _) in NOT_RUN.iter().chain(BEFORE) {
        assert!(all.iter().any(|line| line.text == *listed), "`{listed}` is not in the pages any more");
    }
    let run = |line: &&Line| {
        !(NOT_RUN.iter().any(|(listed, _)| *listed == line.text)
            || of_several_nodes(&line.text)
            || is_a_script(&line.text))
    };
    let mut typed = Vec::new();
    for Line { page, text } in all.iter().filter(run) {
        if typed.contains(&text) {
            continue;
        }
        if of_a_stopped_node(text) {
            broker.kill();
        }
        typed.push(text);
        for (_, first) in BEFORE.iter().filter(|(command, _)| *command == text) {
            terminal.must_work(first, page);
        }
        if ENDLESS.contains(&text.as_str()) {
            let mut shell = terminal.start(text);
            until(text, || !terminal.said().is_empty());
            assert!(shell.try_wait().expect("ours").is_none(), "`{text}` has ended: {}", terminal.said());
            end(shell);
        } else {
            terminal.must_work(text, page);
        }
    }
    assert!(typed.len() > 10, "the pages have commands");
}

/// The first digits of four ports, which end in 1 to 4 and are this test's alone.
fn ports_with_a_digit_behind() -> String {
    let mut given = Vec::new();
    loop {
        let latest = port();
        let first = latest[..latest.len() - 1].to_owned();
        given.push(latest);
        if (1..=4).all(|n| given.contains(&format!("{first}{n}"))) {
            return first;
        }
    }
}

#[test]
fn three_nodes_start_as_the_readme_says_and_another_takes_the_place_of_one() {
    if std::env::var("BOOTSTRAP").is_ok() {
        return;
    }
    let [kafka, admin, rpc] = std::array::from_fn(|_| ports_with_a_digit_behind());
    let mut terminal = Terminal::new(&format!("{kafka}1"), &format!("{admin}1"));
    let seeds = [1, 2, 3].map(|n| format!("{rpc}{n}")).join(",");
    let fourth = format!("n4 --kafka-addr {kafka}4 --admin-addr {admin}4 --rpc-addr {rpc}4");
    let filled_in = [
        ("127.0.0.1:909", kafka.as_str()),
        ("127.0.0.1:964", &admin),
        ("127.0.0.1:3314", &rpc),
        ("--seeds HOST:33145,…", &format!("--seeds {seeds}")),
        ("--data-dir …", &format!("--data-dir {fourth}")),
        ("NEW-HOST:33145", &format!("{rpc}4")),
    ];
    let mut nodes = 0;
    for line in commands().iter().filter(|line| of_several_nodes(&line.text)) {
        let command = filled_in.iter().fold(line.text.clone(), |text, (written, typed)| text.replace(written, typed));
        if command.contains("katomic serve") {
            terminal.running.push(terminal.start(&command));
            nodes += if command.starts_with("for ") { 3 } else { 1 };
            // The fourth has no leader before it is added.
            let page = if nodes == 3 { "ready" } else { "live" };
            for n in 1..=nodes {
                let ask = format!("curl http://{admin}{n}/v1/status/{page}");
                until(&format!("node {n} of `{command}` is {page}"), || terminal.works(&ask));
            }
        } else {
            // Who is told of an election, or of a node that is behind, types it again.
            until(&format!("`{command}` of {} works", line.page.display()), || {
                let works = terminal.works(&command);
                if !works {
                    eprintln!("`{command}` fails: {}", terminal.said());
                }
                works
            });
        }
    }
    assert!(terminal.works("katomic cluster status"), "{}", terminal.said());
    let said = terminal.said();
    let voters: Vec<&str> = said.lines().filter(|line| line.contains("leader  ") || line.contains("voter ")).collect();
    assert!(voters.len() == 3 && voters[2].starts_with('4') && !said.contains("\n2 "), "{said}");
}

/// What stands between backquotes and begins with a program of ours, in the pages and in the alerts' texts.
fn mentioned() -> Vec<Line> {
    let alerts = Path::new(env!("CARGO_MANIFEST_DIR")).join("grafana/alerts");
    let alerts = std::fs::read_dir(alerts).expect("they are there").map(|entry| entry.expect("it is there").path());
    let mut found = commands();
    for page in pages().into_iter().chain(alerts) {
        let text = std::fs::read_to_string(&page).expect("it is there").replace('\n', " ");
        let quoted =
            text.split('`').skip(1).step_by(2).map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
        let ours = quoted.filter(|text| text.starts_with("katomic ") || text.starts_with("scripts/"));
        found.extend(ours.map(|text| Line { page: page.clone(), text }));
    }
    found
}

#[test]
fn programs_and_flags_that_the_pages_name_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut seen = 0;
    for Line { page, text } in mentioned() {
        let words: Vec<&str> = text.split(' ').collect();
        let at = |begin: &str| words.iter().position(|word| word.starts_with(begin));
        let help = if let Some(script) = at("scripts/").or(at("compat-tests/")) {
            std::fs::read_to_string(root.join(words[script])).unwrap_or_default()
        } else if text.starts_with("katomic ") {
            let names = words[1..]
                .iter()
                .take_while(|word| word.chars().all(|c| c.is_ascii_lowercase() || c == '-') && !word.starts_with('-'));
            let output = Command::new(env!("CARGO_BIN_EXE_katomic"))
                .args(names.take(2))
                .arg("--help")
                .output()
                .expect("it runs");
            String::from_utf8(if output.status.success() { output.stdout } else { Vec::new() }).expect("text")
        } else {
            continue;
        };
        assert!(!help.is_empty(), "{}: there is no such command: {text}", page.display());
        let known: Vec<&str> = help.split(|c: char| !c.is_ascii_alphanumeric() && c != '-').collect();
        for flag in words.iter().filter(|word| word.starts_with("--")) {
            let name = flag.split('=').next().expect("there is a first part");
            assert!(known.contains(&name), "{}: {flag} is unknown: {text}", page.display());
        }
        seen += 1;
    }
    assert!(seen > 20, "the pages name commands");
}

/// Runs the commands of one procedure in [`PROCEDURES`] on `from`, a stopped member of a cluster. Returns the terminal, in
/// which the first node that the procedure started still runs.
fn follow_procedure(section: &str, from: &Path, name: &str) -> Terminal {
    let mut terminal = Terminal::new(&port(), &port());
    std::os::unix::fs::symlink(from, terminal.dir.path().join(name)).expect("there is room");
    let (rpc, new_rpc) = (port(), port());
    let lines = all_commands().into_iter().filter(|(of, _)| of == section);
    for (_, Line { page, text }) in lines {
        let command = text.replace("NEW-HOST:33145", &new_rpc).replace("HOST:33145", &rpc);
        if let Some(serve) = command.strip_suffix('…') {
            let is_first = terminal.running.is_empty();
            let (kafka, admin) =
                if is_first { (terminal.kafka.clone(), terminal.admin.clone()) } else { (port(), port()) };
            terminal.running.push(terminal.start(&format!("{serve} --kafka-addr {kafka} --admin-addr {admin}")));
            let ask = format!("curl http://{admin}/v1/status/{}", if is_first { "ready" } else { "live" });
            until(&format!("`{command}` has started"), || terminal.works(&ask));
        } else if command.starts_with("katomic cluster") {
            until(&format!("`{command}` works"), || terminal.works(&command));
        } else if ["katomic unsafe-recover", "katomic fork"].iter().any(|it| command.starts_with(it))
            && !command.contains("--execute")
        {
            assert!(!terminal.works(&command), "{}", terminal.said());
            let said = terminal.said();
            assert!(
                ["members 1, 2, 3", "commit index", "nothing was changed"].iter().all(|it| said.contains(it)),
                "{said}"
            );
        } else {
            terminal.must_work(&command, &page);
        }
    }
    assert!(!terminal.running.is_empty(), "`{section}` starts a node");
    terminal
}

#[test]
fn a_copy_is_forked_and_a_lost_majority_is_recovered_as_the_page_says() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let topic = cluster.topic_by(1);
    produce_somewhere(&cluster, &topic, "acknowledged");
    let status = |admin: &str| {
        let (_, status) = asked(admin, "GET", "/v1/cluster/status").expect("it runs");
        serde_json::from_str::<serde_json::Value>(&status).expect("JSON")
    };
    until("node 1 has everything", || status(&cluster.admin[0])["members"][0]["lag"] == 0);
    let old_id = status(&cluster.admin[0])["cluster_id"].clone();
    cluster.kill(1);
    let has_the_record = |terminal: &Terminal| {
        let consume = format!("katomic topic consume {}", topic.as_str());
        until("the record is read", || terminal.works(&consume) && terminal.said().contains("acknowledged"));
        assert_ne!(status(&terminal.admin)["cluster_id"], old_id);
    };

    let fork = follow_procedure(PROCEDURES[0], &cluster.data_dir(1), "original");
    has_the_record(&fork);
    produce_somewhere(&cluster, &topic, "the original cluster goes on");
    assert_eq!(status(&cluster.admin[1])["members"][0]["rpc"], cluster.rpc[0].as_str());
    drop(fork);

    cluster.kill(2);
    cluster.kill(3);
    let recovered = follow_procedure(PROCEDURES[1], &cluster.data_dir(1), "survivor");
    has_the_record(&recovered);
    until("the new node votes and has everything", || {
        let members = status(&recovered.admin)["members"].clone();
        members[1]["voter"] == true && members[1]["lag"] == 0 && members[2].is_null()
    });
}

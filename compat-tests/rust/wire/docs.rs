//! Runs the commands of the manual in the order of its pages, in one directory, with `katomic` on the path.
//!
//! Every line of an indented block is a command. So is a line of a fenced block that begins with `katomic`, `curl` or
//! `scripts/`. It runs against a node of this test, unless [`NOT_RUN`] lists it with a reason or it needs one of
//! [`OPTIONAL_PROGRAMS`] that is not installed. Scripts, which take minutes to hours, and commands inside a sentence
//! are not run: the test checks that they and their flags exist.

mod migration;
mod store;
mod tutorial;

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::cluster::produce_somewhere;
use super::harness::http::{has_status, json_page};
use super::harness::{BUILT_BINARY, Cluster, Node, Signal, is_foreign, katomic, port, until};

/// The sections of `operations.md` whose commands need a stopped member of a cluster, and have a test of their own.
const PROCEDURES: [&str; 2] = ["Open a copy", "Recover from a lost majority"];
/// The section of `security.md` whose commands need `openssl`. `compat-tests/security/operations` runs them.
const SECURED: &str = "Set up a secured node";

/// Lines of blocks that are not run, and why.
const NOT_RUN: &[(&str, &str)] = &[
    ("katomic serve --http-proxy-addr 127.0.0.1:8082", "takes the default ports; the others run against such a node"),
    ("katomic serve --schema-registry-addr 127.0.0.1:8081", "likewise"),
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
    (
        "katomic serve --seeds node-1,node-2,node-3 --kafka-addr nodes://0.0.0.0:9092,clients://0.0.0.0:9094 \
         --advertise-kafka-addr nodes://node-1:9092,clients://balancer.example.com:9094 --set katomic.proxy=true",
        "needs three hosts; the stage pauses-long starts its nodes with these flags",
    ),
    ("image: katomic", "a line of a compose file, which docker/test.sh runs"),
];

/// Programs that the pages use and `cargo test` must not require.
const OPTIONAL_PROGRAMS: [&str; 2] = ["curl", "jq"];

/// A command, and one that runs before it to give it something to show.
const BEFORE: &[(&str, &str)] =
    &[("katomic group describe billing", "katomic group reset billing --topic orders --to latest --create --execute")];

/// Commands that run until they are interrupted. The test ends them after their first output.
const ENDLESS: &[&str] = &["katomic topic consume orders --follow", "katomic top"];

/// Parts of commands that would take too long, and their replacements.
const TYPED_AS: &[(&str, &str)] = &[("--clients 10", "--clients 10 --seconds 1")];

struct Line {
    page: PathBuf,
    text: String,
}

/// The pages of the manual, without the decisions. They are sorted by file name, each guide before its reference page.
fn pages() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut docs: Vec<PathBuf> = ["docs", "docs/reference", "docs/internals"]
        .iter()
        .flat_map(|folder| std::fs::read_dir(root.join(folder)).expect("they are there"))
        .map(|entry| entry.expect("it is there").path())
        .filter(|path| path.extension().is_some_and(|kind| kind == "md"))
        .collect();
    // The sort is stable, so pages of one name keep the order of the folders.
    docs.sort_by(|one, other| one.file_name().cmp(&other.file_name()));
    let readmes = ["README.md", "docker/README.md", "grafana/README.md", "compat-tests/README.md"];
    readmes.iter().map(|page| root.join(page)).chain(docs).collect()
}

/// Returns the commands outside the tutorial, the migration, [`PROCEDURES`], [`SECURED`] and the sections with a store.
fn commands() -> Vec<Line> {
    let is_ordinary = |section: &str| !PROCEDURES.contains(&section) && section != SECURED;
    let all = all_commands().into_iter().filter(|(_, line)| !tutorial::covers(line) && !migration::covers(line));
    all.filter(|(section, line)| is_ordinary(section) && !store::covers(section, line)).map(|it| it.1).collect()
}

/// Returns the commands in the blocks of all pages, each as one line without its comment, with its section's title.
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
            let begins = ["katomic ", "curl ", "scripts/"].iter().any(|program| line.starts_with(program));
            let ours = begins || !command.is_empty();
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
    http: String,
    registry: String,
    running: Vec<Child>,
}

impl Terminal {
    fn new(kafka: &str, admin: &str) -> Self {
        let dir = tempfile::tempdir().expect("there is room");
        Self {
            dir,
            kafka: kafka.to_owned(),
            admin: admin.to_owned(),
            http: port(),
            registry: port(),
            running: Vec::new(),
        }
    }

    /// Starts a command in its own process group. Its output goes to a file, which background processes may keep open.
    fn start(&self, command: &str) -> Child {
        let mut command = command.replace("curl ", "curl --fail --silent --show-error ");
        for default in ["127.0.0.1:9644", "localhost:9644"] {
            command = command.replace(default, &self.admin);
        }
        command = command.replace("127.0.0.1:8082", &self.http).replace("127.0.0.1:8081", &self.registry);
        for (written, typed) in TYPED_AS {
            command = command.replace(written, typed);
        }
        // A new file: what runs in the background goes on writing to its own.
        let said = self.dir.path().join("said");
        let _ = std::fs::remove_file(&said);
        let said = std::fs::File::create(said).expect("there is room");
        let programs = Path::new(BUILT_BINARY).parent().expect("it is in a directory").display();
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

/// Repeats a command until it succeeds, because a node may still be starting or electing a leader.
fn retry(terminal: &Terminal, command: &str) {
    until(&format!("`{command}` works"), || {
        let works = terminal.works(command);
        if !works {
            eprintln!("`{command}` fails: {}", terminal.said());
        }
        works
    });
}

/// Ends a shell and all that it has started.
fn end(mut shell: Child) {
    let _ = rustix::process::kill_process_group(rustix::process::Pid::from_child(&shell), Signal::KILL);
    let _ = shell.wait();
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.running.drain(..).for_each(end);
    }
}

/// Returns whether a command needs a cluster. Such commands have a test of their own.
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

fn is_listed_as_not_run(command: &str) -> bool {
    NOT_RUN.iter().any(|(listed, _)| *listed == command)
}

fn needs_a_missing_program(command: &str) -> bool {
    let is_missing = |program: &str| Command::new(program).arg("--version").output().is_err();
    command.split(' ').any(|word| OPTIONAL_PROGRAMS.contains(&word) && is_missing(word))
}

#[test]
fn the_shell_commands_in_the_manual_succeed_against_a_running_node() {
    let settings = tempfile::NamedTempFile::new().expect("there is room");
    let (http, registry) = (port(), port());
    std::fs::write(&settings, format!("pandaproxy_addr = {http:?}\nschema_registry_addr = {registry:?}"))
        .expect("there is room");
    let Some(mut broker) = Node::serve().config(settings.path()).start_own() else { return };
    let mut terminal = Terminal::new(broker.addr(), broker.admin().expect("ours"));
    (terminal.http, terminal.registry) = (http, registry);
    // The README's Python example has created these.
    terminal.must_work("katomic topic create orders && katomic topic create payments", Path::new("README.md"));
    let data = broker.data_dir().expect("ours");
    std::os::unix::fs::symlink(data, terminal.dir.path().join("katomic-data")).expect("there is room");
    let mut all = commands();
    all.sort_by_key(|line| of_a_stopped_node(&line.text));
    for (listed, _) in NOT_RUN.iter().chain(BEFORE) {
        assert!(all.iter().any(|line| line.text == *listed), "`{listed}` is not in the pages any more");
    }
    let run = |line: &&Line| {
        !(is_listed_as_not_run(&line.text)
            || needs_a_missing_program(&line.text)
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
fn three_nodes_start_and_one_is_replaced_as_the_manual_says() {
    if is_foreign() {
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
    for line in commands().iter().filter(|line| of_several_nodes(&line.text) && !is_listed_as_not_run(&line.text)) {
        let command = filled_in.iter().fold(line.text.clone(), |text, (written, typed)| text.replace(written, typed));
        if command.contains("katomic serve") {
            terminal.running.push(terminal.start(&command));
            nodes += if command.starts_with("for ") { 3 } else { 1 };
            // The fourth has no leader before it is added.
            let page = if nodes == 3 { "ready" } else { "live" };
            for n in 1..=nodes {
                until(&format!("node {n} of `{command}` is {page}"), || has_status(&format!("{admin}{n}"), page));
            }
        } else {
            retry(&terminal, &command);
        }
    }
    assert!(terminal.works("katomic cluster status"), "{}", terminal.said());
    let said = terminal.said();
    let voters: Vec<&str> = said.lines().filter(|line| line.contains("leader  ") || line.contains("voter ")).collect();
    assert!(voters.len() == 3 && voters[2].starts_with('4') && !said.contains("\n2 "), "{said}");
}

/// Returns the commands of all blocks, and the commands between backquotes in the pages and the alerts' texts.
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
fn programs_and_flags_named_in_the_manual_exist() {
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
            let output = katomic("").args(names.take(2)).arg("--help").run();
            if output.is_ok { output.out } else { String::new() }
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

/// Runs the commands of one procedure in [`PROCEDURES`] on `from`, a stopped member of a cluster. Returns the terminal,
/// in which the first node that the procedure started still runs.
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
            let status = if is_first { "ready" } else { "live" };
            until(&format!("`{command}` has started"), || has_status(&admin, status));
        } else if command.starts_with("katomic cluster") {
            retry(&terminal, &command);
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
fn the_manuals_procedures_fork_a_copy_and_recover_from_a_lost_majority() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let topic = cluster.topic_by(1);
    produce_somewhere(&cluster, &topic, "acknowledged");
    let status = |admin: &str| json_page(admin, "/v1/cluster/status").expect("JSON");
    until("node 1 has everything", || status(&cluster.node(1).admin)["members"][0]["lag"] == 0);
    let old_id = status(&cluster.node(1).admin)["cluster_id"].clone();
    cluster.kill(1);
    let has_the_record = |terminal: &Terminal| {
        let consume = format!("katomic topic consume {}", topic.as_str());
        until("the record is read", || terminal.works(&consume) && terminal.said().contains("acknowledged"));
        assert_ne!(status(&terminal.admin)["cluster_id"], old_id);
    };

    let fork = follow_procedure(PROCEDURES[0], &cluster.node(1).data_dir, "original");
    has_the_record(&fork);
    produce_somewhere(&cluster, &topic, "the original cluster goes on");
    assert_eq!(status(&cluster.node(2).admin)["members"][0]["rpc"], cluster.node(1).rpc.as_str());
    drop(fork);

    cluster.kill(2);
    cluster.kill(3);
    let recovered = follow_procedure(PROCEDURES[1], &cluster.node(1).data_dir, "survivor");
    has_the_record(&recovered);
    until("the new node votes and has everything", || {
        let members = status(&recovered.admin)["members"].clone();
        members[1]["voter"] == true && members[1]["lag"] == 0 && members[2].is_null()
    });
}

//! Machines for nodes, and a folder for their store.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use kafka_protocol::messages as m;
use kafka_protocol::protocol::Request;
use serde_json::Value;

use super::load::Load;
use super::residents::Residents;
use super::schemas::Schemas;
use super::walk::MACHINES;
use crate::client::{Client, page_of, port, until};
use crate::link::mock::Mock;

/// The machine on which a backup is tried.
pub const SPARE: usize = MACHINES;

/// The topic of the link.
pub const MIRROR: &str = "mirror";

pub struct Machine {
    pub kafka: String,
    pub admin: String,
    pub rpc: String,
    pub process: Option<Child>,
}

pub struct Site {
    pub program: String,
    pub machines: Vec<Machine>,
    pub dir: tempfile::TempDir,
    pub store: PathBuf,
    pub load: Load,
    /// The addresses of the HTTP listeners, which an earlier release does not have.
    pub http: Vec<String>,
    pub schemas: Option<Schemas>,
    /// The source of the link, which an earlier release does not have either.
    pub source: Option<Mock>,
    pub residents: Option<Residents>,
    pub notes: Vec<String>,
}

pub fn name(topic: &str) -> m::TopicName {
    m::TopicName(topic.to_owned().into())
}

/// Sends a request on a new connection. Returns None if the node is down, or dies meanwhile.
pub fn ask<R: Request>(address: &str, request: &R, version: i16) -> Option<R::Response> {
    let mut client = Client::over(TcpStream::connect(address).ok()?);
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| client.ask(request, version))).ok()?
}

/// Repeats `find` until it has a result.
pub fn found<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let mut result = None;
    until(what, || {
        result = find();
        result.is_some()
    });
    result.unwrap()
}

/// Lists the files below a folder that may change meanwhile.
pub fn paths(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all: Vec<_> = entries.flat_map(|path| if path.is_dir() { paths(&path) } else { vec![path] }).collect();
    all.sort();
    all
}

/// Copies a folder, except the files that are deleted meanwhile.
pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for path in paths(from) {
        let target = to.join(path.strip_prefix(from).unwrap());
        std::fs::create_dir_all(target.parent().unwrap()).unwrap();
        assert!(std::fs::copy(&path, target).is_ok() || !path.exists());
    }
}

/// A node on a disk that is 80 % full evicts before local retention ends, which these tests do not expect.
fn folder_with_space() -> tempfile::TempDir {
    let has_space =
        |path: &PathBuf| rustix::fs::statvfs(path).is_ok_and(|disk| disk.f_bavail > (disk.f_blocks - disk.f_bfree) / 3);
    let parent = [std::env::temp_dir(), "/dev/shm".into()].into_iter().find(has_space);
    tempfile::tempdir_in(parent.expect("TMPDIR must be on a disk of which a quarter is free")).unwrap()
}

impl Site {
    pub fn new() -> Self {
        let machine = |_| Machine { kafka: port(), admin: port(), rpc: port(), process: None };
        let (machines, dir) = ((0..=SPARE).map(machine).collect::<Vec<_>>(), folder_with_space());
        let load = Load::start(machines[..SPARE].iter().map(|machine| machine.kafka.clone()).collect());
        std::fs::create_dir(dir.path().join("store")).unwrap();
        let program = std::env::var("KATOMIC_BIN").unwrap_or(env!("CARGO_BIN_EXE_katomic").to_owned());
        Self {
            program,
            machines,
            store: dir.path().join("store"),
            dir,
            load,
            http: Vec::new(),
            schemas: None,
            source: None,
            residents: None,
            notes: Vec::new(),
        }
    }

    /// Sets up the nodes for all writers of the load.
    pub fn with_all_writers(mut self) -> Self {
        self.http = (0..SPARE).map(|_| port()).collect();
        self.load.lock().http = self.http.clone();
        self
    }

    /// Gives the nodes a source for a link.
    pub fn with_source(mut self) -> Self {
        self.source.insert(Mock::start()).data().log(MIRROR, 0);
        self
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns a command that runs in the site's folder, against its nodes.
    pub fn command(&self, words: &str) -> Command {
        let brokers: Vec<&str> = self.running().map(|node| &*self.machines[node].kafka).collect();
        let mut command = Command::new(&self.program);
        command.current_dir(&self.dir).args(words.split_whitespace()).stdin(Stdio::null());
        command.env("KATOMIC_BOOTSTRAP", brokers.join(",")).env("TMPDIR", self.dir.path());
        command
    }

    /// Returns the standard output of a command, or all output of one that fails.
    pub fn run(&self, words: &str) -> Result<String, String> {
        let output = self.command(words).output().unwrap();
        let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        if output.status.success() { Ok(out) } else { Err(out + &err) }
    }

    /// Repeats a command until it succeeds. `ADMIN` stands for the leader's admin address.
    pub fn must(&self, words: &str) -> String {
        let run = || self.run(&words.replace("ADMIN", &format!("--admin-addr {}", self.machines[self.leader()].admin)));
        found(words, || run().inspect_err(|error| eprintln!("{words}: {error}")).ok())
    }

    /// Starts a node with these words, its addresses and its directory `data-N`.
    pub fn launch(&mut self, node: usize, words: &str) {
        self.kill(node);
        let Machine { kafka, admin, rpc, .. } = &self.machines[node];
        let own = format!("--kafka-addr {kafka} --admin-addr {admin} --rpc-addr {rpc} --data-dir data-{node}");
        let log = std::fs::File::options().append(true).create(true).open(self.path(&format!("log-{node}"))).unwrap();
        let registry = self.schemas.as_ref().map(|schemas| schemas.flag(node));
        let process = self.command(&format!("{words} {own}")).args(registry).stdout(Stdio::null()).stderr(log).spawn();
        self.machines[node].process = Some(process.unwrap());
    }

    pub fn kill(&mut self, node: usize) {
        if let Some(mut process) = self.machines[node].process.take() {
            let _ = process.kill();
            process.wait().unwrap();
        }
    }

    pub fn erase(&mut self, node: usize) {
        self.kill(node);
        let dir = self.path(&format!("data-{node}"));
        assert!(std::fs::remove_dir_all(&dir).is_ok() || !dir.exists());
    }

    pub fn has_failed(&mut self, node: usize) -> bool {
        self.machines[node].process.as_mut().unwrap().try_wait().unwrap().is_some_and(|status| !status.success())
    }

    pub fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.path(&format!("log-{node}"))).unwrap_or_default()
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..SPARE).filter(|node| self.machines[*node].process.is_some())
    }

    pub fn page(&self, node: usize, path: &str) -> Option<String> {
        page_of(&self.machines[node].admin, path).filter(|(status, _)| *status == 200).map(|(_, body)| body)
    }

    pub fn overview(&self) -> Value {
        serde_json::from_str(&found("health", || self.page(self.leader(), "/v1/cluster/health_overview"))).unwrap()
    }

    /// Returns a series of the leader's metrics.
    pub fn metric(&self, series: &str) -> Option<f64> {
        self.page(self.leader(), "/metrics")?.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    }

    pub fn leader(&self) -> usize {
        let request = m::DescribeGroupsRequest::default().with_groups(vec![m::GroupId("any".into())]);
        let serves =
            |node: &usize| ask(&self.machines[*node].kafka, &request, 4).is_some_and(|it| it.groups[0].error_code == 0);
        found("a node leads", || self.running().find(serves))
    }

    pub fn client(&self) -> Client {
        Client::over(TcpStream::connect(&self.machines[self.leader()].kafka).unwrap())
    }

    /// Returns the folder of the running cluster in the store.
    pub fn prefix(&self) -> PathBuf {
        self.store.join(&*self.client().ask(&m::MetadataRequest::default(), 9).unwrap().cluster_id.unwrap())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        (0..=SPARE).for_each(|node| self.kill(node));
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            let log = self.log(0);
            let end = log.lines().skip(log.lines().count().saturating_sub(15)).collect::<Vec<_>>().join("\n");
            eprintln!(
                "{}\n--- files are kept in {:?}; the first log ends:\n{end}",
                self.notes.join("\n"),
                self.dir.path()
            );
        }
    }
}

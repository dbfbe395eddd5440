//! Machines for nodes, and a folder for their store.

use std::path::PathBuf;

use kafka_protocol::messages as m;
use kafka_protocol::protocol::Request;
use serde_json::Value;

use super::load::Load;
use super::readers::Readers;
use super::residents::Residents;
use super::schemas::Schemas;
use super::walk::MACHINES;
use super::workers::Workers;
use crate::client::Client;
use crate::group_offsets::view::Monitor;
use crate::harness::http::page_of;
use crate::harness::{Katomic, Machine, Node, chosen_binary, found, http, katomic, port};
use crate::link::mock::Mock;

/// The machine on which a backup is tried.
pub const SPARE: usize = MACHINES;

/// The topic of the link.
pub const MIRROR: &str = "mirror";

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
    pub readers: Option<Readers>,
    pub workers: Option<Workers>,
    pub monitor: Monitor,
    pub notes: Vec<String>,
}

/// Sends a request on a new connection. Returns None if the node is down, or dies meanwhile.
pub fn ask<R: Request>(address: &str, request: &R, version: i16) -> Option<R::Response> {
    let mut client = Client::connect(address)?;
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| client.ask(request, version))).ok()?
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
        let dir = folder_with_space();
        let mut machines: Vec<_> = (0..=SPARE).map(|node| Machine::within(&dir, node)).collect();
        machines.iter_mut().for_each(|machine| machine.prints_log = false);
        let load = Load::start(machines[..SPARE].iter().map(|machine| machine.kafka.clone()).collect());
        std::fs::create_dir(dir.path().join("store")).unwrap();
        Self {
            program: chosen_binary(),
            machines,
            store: dir.path().join("store"),
            dir,
            load,
            http: Vec::new(),
            schemas: None,
            source: None,
            monitor: Monitor::default(),
            residents: None,
            readers: None,
            workers: None,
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
    pub fn command(&self, words: &str) -> Katomic {
        let brokers: Vec<&str> = self.running().map(|node| &*self.machines[node].kafka).collect();
        let command = katomic(words).binary(&self.program).current_dir(&self.dir);
        command.bootstrap(&brokers.join(",")).env("TMPDIR", self.dir.path())
    }

    /// Returns the standard output of a command, or all output of one that fails.
    pub fn run(&self, words: &str) -> Result<String, String> {
        let output = self.command(words).run();
        if output.is_ok { Ok(output.out) } else { Err(output.text()) }
    }

    /// Repeats a command until it succeeds. `ADMIN` stands for the leader's admin address.
    pub fn must(&self, words: &str) -> String {
        let run = || self.run(&words.replace("ADMIN", &format!("--admin-addr {}", self.machines[self.leader()].admin)));
        found(words, || run().inspect_err(|error| eprintln!("{words}: {error}")).ok())
    }

    /// Starts a node with these words, its addresses and its directory `data-N`.
    pub fn launch(&mut self, node: usize, words: &str) {
        self.machines[node].kill();
        let command = self.command(words).args(self.schemas.as_ref().map(|schemas| schemas.flag(node)));
        self.machines[node].start(&Node::of(command).data_dir(format!("data-{node}")));
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..SPARE).filter(|node| self.machines[*node].is_started())
    }

    pub fn page(&self, node: usize, path: &str) -> Option<String> {
        page_of(&self.machines[node].admin, path).filter(|(status, _)| *status == 200).map(|(_, body)| body)
    }

    pub fn overview(&self) -> Value {
        serde_json::from_str(&found("health", || self.page(self.leader(), "/v1/cluster/health_overview"))).unwrap()
    }

    /// Returns a series of the leader's metrics.
    pub fn metric(&self, series: &str) -> Option<f64> {
        http::series(&self.page(self.leader(), "/metrics")?, series)
    }

    pub fn leader(&self) -> usize {
        let request = m::DescribeGroupsRequest::default().with_groups(vec![m::GroupId("any".into())]);
        let serves =
            |node: &usize| ask(&self.machines[*node].kafka, &request, 4).is_some_and(|it| it.groups[0].error_code == 0);
        found("a node leads", || self.running().find(serves))
    }

    pub fn client(&self) -> Client {
        Client::connect(&self.machines[self.leader()].kafka).unwrap()
    }

    /// Returns the folder of the running cluster in the store.
    pub fn prefix(&self) -> PathBuf {
        self.store.join(&*self.client().ask(&m::MetadataRequest::default(), 9).unwrap().cluster_id.unwrap())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.readers = None;
        (0..=SPARE).for_each(|node| self.machines[node].kill());
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            let log = self.machines[0].log();
            let end = log.lines().skip(log.lines().count().saturating_sub(15)).collect::<Vec<_>>().join("\n");
            eprintln!(
                "{}\n--- files are kept in {:?}; the first log ends:\n{end}",
                self.notes.join("\n"),
                self.dir.path()
            );
        }
    }
}

//! A node's process, and what outlives a restart: its addresses, its data directory and its log.

use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};
use tempfile::TempDir;

use super::{Node, found, port};

/// Runs one node at a time, and kills it when it is dropped.
pub struct Machine {
    pub kafka: String,
    pub admin: String,
    pub rpc: String,
    /// For the HTTP proxy or the schema registry.
    pub http: String,
    pub data_dir: PathBuf,
    /// Whether a failing test prints the log.
    pub prints_log: bool,
    log: PathBuf,
    process: Option<Child>,
    own_dir: Option<TempDir>,
}

impl Machine {
    pub fn new() -> Self {
        Self::owning(tempfile::tempdir().unwrap())
    }

    pub fn owning(dir: TempDir) -> Self {
        let mut machine = Self::within(&dir, 0);
        machine.own_dir = Some(dir);
        machine
    }

    /// Returns a machine that has `data-N` and `log-N` in a shared directory. Drop it before that directory.
    pub fn within(dir: impl AsRef<Path>, number: usize) -> Self {
        let [data_dir, log] = ["data", "log"].map(|name| dir.as_ref().join(format!("{name}-{number}")));
        let [kafka, admin, rpc, http] = std::array::from_fn(|_| port());
        Self { kafka, admin, rpc, http, data_dir, prints_log: true, log, process: None, own_dir: None }
    }

    /// Kills the node that runs and starts this one, which appends to the log. Does not wait for it.
    pub fn start(&mut self, node: &Node) {
        self.start_logging_to(node, std::fs::File::options().append(true).create(true).open(&self.log).unwrap());
    }

    pub fn start_with_new_log(&mut self, node: &Node) {
        self.kill();
        self.start_logging_to(node, std::fs::File::create(&self.log).unwrap());
    }

    pub fn start_logging_to(&mut self, node: &Node, log: impl Into<Stdio>) {
        self.kill();
        let mut command = node.command_on(self).to_command();
        self.process = Some(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap());
    }

    /// Returns whether the test has started a node, and has not stopped it.
    pub fn is_started(&self) -> bool {
        self.process.is_some()
    }

    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.as_mut().unwrap().try_wait().unwrap()
    }

    pub fn has_failed(&mut self) -> bool {
        self.exit_status().is_some_and(|status| !status.success())
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.process.as_ref().unwrap()), signal).unwrap();
    }

    /// Stops a started node with SIGTERM. It must exit without an error.
    pub fn terminate(&mut self) {
        if self.is_started() {
            self.signal(Signal::TERM);
            assert!(found("the node stops", || self.exit_status()).success());
            self.process = None;
        }
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().and_then(|()| process.wait()).unwrap();
        }
    }

    /// Kills the node and deletes its data directory.
    pub fn erase(&mut self) {
        self.kill();
        assert!(std::fs::remove_dir_all(&self.data_dir).is_ok() || !self.data_dir.exists());
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Returns the path of one of the node's files in `/proc`.
    pub fn proc_file(&self, name: &str) -> String {
        format!("/proc/{}/{name}", self.process.as_ref().unwrap().id())
    }

    /// Returns a figure of the process's status, such as `VmRSS`.
    pub fn memory_bytes(&self, field: &str) -> Option<u64> {
        let status = std::fs::read_to_string(self.proc_file("status")).ok()?;
        let kib = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.strip_suffix("kB"))?;
        Some(kib.trim().parse::<u64>().unwrap() << 10)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.kill();
        if self.prints_log && std::thread::panicking() {
            eprintln!("--- {}\n{}", self.log.display(), self.log());
        }
    }
}

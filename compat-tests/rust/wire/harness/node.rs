//! The builder of a node's command line.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::{Broker, Katomic, Machine, Output, is_foreign, katomic};

/// How to start a node. Its [`Machine`] adds the addresses and the data directory.
#[derive(Clone)]
pub struct Node {
    command: Katomic,
    settings: Vec<String>,
    data_dir: Option<PathBuf>,
    omitted: &'static [&'static str],
}

impl Node {
    pub fn serve() -> Self {
        Self::of(katomic("serve"))
    }

    pub fn redpanda() -> Self {
        Self::of(katomic("redpanda start"))
    }

    /// Begins with any command, such as one with a wrapper, a working directory or another binary.
    pub fn of(command: Katomic) -> Self {
        Self { command, settings: Vec::new(), data_dir: None, omitted: &[] }
    }

    pub fn flags(self, words: &str) -> Self {
        Self { command: self.command.args(words.split_whitespace()), ..self }
    }

    /// Adds `--set` flags. `{http}` in a setting stands for the machine's HTTP address.
    pub fn settings(mut self, settings: &[impl ToString]) -> Self {
        self.settings.extend(settings.iter().map(ToString::to_string));
        self
    }

    pub fn env(self, name: &str, value: impl AsRef<OsStr>) -> Self {
        Self { command: self.command.env(name, value), ..self }
    }

    pub fn config(self, file: impl AsRef<Path>) -> Self {
        self.env("KATOMIC_CONFIG", file.as_ref())
    }

    pub fn seeds<'a>(self, seeds: impl IntoIterator<Item = &'a Machine>) -> Self {
        let seeds: Vec<&str> = seeds.into_iter().map(|seed| seed.rpc.as_str()).collect();
        if seeds.is_empty() { self } else { self.flags(&format!("--seeds {}", seeds.join(","))) }
    }

    /// Uses this directory instead of the machine's.
    pub fn data_dir(self, dir: impl Into<PathBuf>) -> Self {
        Self { data_dir: Some(dir.into()), ..self }
    }

    /// Leaves out some of the machine's flags, so that a default, a variable or a file applies.
    pub fn without(self, flags: &'static [&'static str]) -> Self {
        Self { omitted: flags, ..self }
    }

    /// Starts the node and waits until it serves. If `BOOTSTRAP` is set, returns that broker instead.
    pub fn start(self) -> Broker {
        Broker::foreign().unwrap_or_else(|| Broker::start_on(Machine::new(), self))
    }

    /// The same, but returns `None` if `BOOTSTRAP` is set.
    pub fn start_own(self) -> Option<Broker> {
        (!is_foreign()).then(|| self.start())
    }

    /// Starts the node on a new machine, and does not wait for it.
    pub fn spawn(&self) -> Machine {
        let mut machine = Machine::new();
        machine.start(self);
        machine
    }

    /// Runs a node that must exit with an error.
    #[track_caller]
    pub fn refusal(&self) -> Output {
        let machine = Machine::new();
        self.command_on(&machine).run().failed()
    }

    pub(super) fn command_on(&self, machine: &Machine) -> Katomic {
        let flags = [
            ["--kafka-addr", &machine.kafka],
            ["--admin-addr", &machine.admin],
            ["--rpc-addr", &machine.rpc],
            ["--data-dir", self.data_dir.as_ref().unwrap_or(&machine.data_dir).to_str().unwrap()],
        ];
        let flags = flags.into_iter().filter(|[flag, _]| !self.omitted.contains(flag));
        let set = |setting: &String| ["--set".to_owned(), setting.replace("{http}", &machine.http)];
        self.command.clone().args(flags.flatten()).args(self.settings.iter().flat_map(set))
    }
}

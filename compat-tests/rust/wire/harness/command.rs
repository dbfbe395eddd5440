//! The binary under test, and how to run it.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::found;

/// The binary that was built with these tests.
pub const BUILT_BINARY: &str = env!("CARGO_BIN_EXE_katomic");

/// Returns the binary in `KATOMIC_BIN`, or else [`BUILT_BINARY`].
pub fn chosen_binary() -> String {
    std::env::var("KATOMIC_BIN").unwrap_or(BUILT_BINARY.to_owned())
}

/// Begins a command line with these words.
pub fn katomic(words: &str) -> Katomic {
    Katomic::default().binary(BUILT_BINARY).args(words.split_whitespace())
}

/// A command line of the binary, with its variables and its working directory.
#[derive(Clone, Default)]
pub struct Katomic {
    wrapper: Vec<OsString>,
    binary: OsString,
    args: Vec<OsString>,
    /// A variable without a value is removed.
    variables: BTreeMap<OsString, Option<OsString>>,
    dir: Option<PathBuf>,
}

impl Katomic {
    pub fn binary(self, binary: &str) -> Self {
        Self { binary: binary.into(), ..self }
    }

    /// Runs another command, which gets the binary and its arguments after its own.
    pub fn wrapper(self, wrapper: &[&str]) -> Self {
        Self { wrapper: wrapper.iter().map(Into::into).collect(), ..self }
    }

    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.args.push(arg.as_ref().into());
        self
    }

    pub fn args(self, args: impl IntoIterator<Item: AsRef<OsStr>>) -> Self {
        args.into_iter().fold(self, Self::arg)
    }

    pub fn env(mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.variables.insert(name.as_ref().into(), Some(value.as_ref().into()));
        self
    }

    pub fn envs(self, variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>) -> Self {
        variables.into_iter().fold(self, |command, (name, value)| command.env(name, value))
    }

    pub fn env_remove(mut self, name: &str) -> Self {
        self.variables.insert(name.into(), None);
        self
    }

    pub fn current_dir(self, dir: impl AsRef<Path>) -> Self {
        Self { dir: Some(dir.as_ref().into()), ..self }
    }

    pub fn bootstrap(self, brokers: &str) -> Self {
        self.env("KATOMIC_BOOTSTRAP", brokers)
    }

    pub fn admin(self, address: &str) -> Self {
        self.args(["--admin-addr", address])
    }

    pub(super) fn to_command(&self) -> Command {
        let mut words = self.wrapper.iter().chain([&self.binary]).chain(&self.args);
        let mut command = Command::new(words.next().unwrap());
        command.args(words);
        if let Some(dir) = &self.dir {
            command.current_dir(dir);
        }
        for (name, value) in &self.variables {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }

    /// Starts the command with pipes as its three streams.
    pub fn spawn(&self) -> Child {
        self.to_command().stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    pub fn run(&self) -> Output {
        self.run_with("")
    }

    pub fn run_with(&self, input: impl AsRef<[u8]>) -> Output {
        let mut child = self.spawn();
        // A command that fails may not read its input.
        let _ = child.stdin.take().unwrap().write_all(input.as_ref());
        let std::process::Output { status, stdout, stderr } = child.wait_with_output().unwrap();
        let (out, err) = (String::from_utf8_lossy(&stdout).into_owned(), String::from_utf8(stderr).expect("text"));
        Output { args: self.args.clone(), is_ok: status.success(), code: status.code(), bytes: stdout, out, err }
    }

    /// Repeats the command until it succeeds, and returns its standard output.
    pub fn until_ok(&self) -> String {
        found(&format!("{:?} succeeds", self.args), || Some(self.run()).filter(|output| output.is_ok)).ok()
    }
}

/// How a command has ended, and what it has printed.
pub struct Output {
    args: Vec<OsString>,
    pub is_ok: bool,
    pub code: Option<i32>,
    /// The standard output, of which `out` is the text.
    pub bytes: Vec<u8>,
    pub out: String,
    pub err: String,
}

impl Output {
    /// Returns the text of both streams.
    pub fn text(&self) -> String {
        format!("{}{}", self.out, self.err)
    }

    /// Returns the standard output of a command that must succeed.
    #[track_caller]
    pub fn ok(self) -> String {
        assert!(self.is_ok, "{:?} has failed: {}", self.args, self.text());
        String::from_utf8(self.bytes).expect("text")
    }

    /// Checks that the command has failed.
    #[track_caller]
    pub fn failed(self) -> Self {
        assert!(!self.is_ok, "{:?} has succeeded: {}", self.args, self.text());
        self
    }
}

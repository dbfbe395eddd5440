//! Logins, ACLs, quotas, TLS and the admin port. `compat-tests/security/` compares the ACLs of every API with Kafka's,
//! and runs real clients.
//!
//! These tests start their own nodes, also if `BOOTSTRAP` is set.

mod atomic;
mod http_proxy;
mod link;
mod logins;
mod ports;
mod quotas;
mod registry;
mod rights;
mod stale;

use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, port, until};

const PASSWORD: &str = "correct-horse-battery";

/// SASL without TLS, so that the raw client can log in, and ACLs with the superuser `admin`.
const SASL: [&str; 5] = [
    "listener.security.protocol.map=SASL_PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
    "katomic.sasl.plain.without.tls=true",
    "authorizer.class.name=StandardAuthorizer",
    "super.users=User:admin",
];

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn name(topic: &str) -> m::TopicName {
    m::TopicName(text(topic))
}

/// Secured nodes that run in one directory. Their first user is `admin`, and every user has [`PASSWORD`].
struct Secured {
    nodes: Vec<Child>,
    /// The Kafka, admin and peer address of each node.
    addresses: Vec<[String; 3]>,
    /// What `{http}` in a setting stands for at each node.
    http: Vec<String>,
    settings: Vec<String>,
    /// Variables for the nodes and for the commands.
    variables: Vec<(&'static str, String)>,
    dir: tempfile::TempDir,
}

impl Secured {
    /// Prepares nodes with [`SASL`] and further settings, which override those.
    fn new(nodes: usize, settings: &[&str]) -> Self {
        let addresses: Vec<_> = (0..nodes).map(|_| [port(), port(), port()]).collect();
        let variables = vec![
            ("RP_BOOTSTRAP_USER", format!("admin:{PASSWORD}")),
            ("KATOMIC_USER", "admin".to_owned()),
            ("KATOMIC_PASSWORD", PASSWORD.to_owned()),
            ("KATOMIC_BOOTSTRAP", addresses[0][0].clone()),
        ];
        let settings = SASL.iter().chain(settings).map(ToString::to_string).collect();
        let http = (0..nodes).map(|_| port()).collect();
        Self { nodes: Vec::new(), addresses, http, settings, variables, dir: tempfile::tempdir().unwrap() }
    }

    fn start(settings: &[&str]) -> Self {
        let mut secured = Self::new(1, settings);
        secured.restart();
        secured
    }

    fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_katomic"));
        command.current_dir(&self.dir).envs(self.variables.iter().cloned());
        command
    }

    /// Stops the nodes that run with SIGTERM, starts all, and waits until they serve.
    fn restart(&mut self) {
        for node in &mut self.nodes {
            rustix::process::kill_process(rustix::process::Pid::from_child(node), rustix::process::Signal::TERM)
                .unwrap();
            node.wait().unwrap();
        }
        let seeds: Vec<&str> = self.addresses.iter().map(|[.., rpc]| rpc.as_str()).collect();
        let launch = |(id, [kafka, admin, rpc]): (usize, &[String; 3])| {
            let log = std::fs::File::options().append(true).create(true).open(self.path("log")).unwrap();
            let mut command = self.command();
            command.args(["serve", "--node-id", &id.to_string(), "--data-dir", &format!("data-{id}")]);
            command.args(["--kafka-addr", kafka, "--admin-addr", admin]);
            if seeds.len() > 1 {
                command.args(["--rpc-addr", rpc, "--seeds", &seeds.join(",")]);
            }
            let set = |setting: &String| ["--set".to_owned(), setting.replace("{http}", &self.http[id])];
            command.args(self.settings.iter().flat_map(set)).stderr(log).spawn().unwrap()
        };
        self.nodes = self.addresses.iter().enumerate().map(launch).collect();
        for [kafka, admin, _] in &self.addresses {
            until("the node is ready", || self.try_run(&format!("health --admin-addr {admin}"), "").is_ok());
            until("the node serves", || self.try_run(&format!("topic list --bootstrap {kafka}"), "").is_ok());
        }
    }

    /// Runs `katomic` with these words and this input. Returns its standard output, or its standard error.
    fn try_run(&self, words: &str, input: &str) -> Result<String, String> {
        let mut command = self.command();
        command.args(words.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // A command that fails early does not read its input.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let output = child.wait_with_output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Runs commands, separated by semicolons, and returns the output of the last. `user create` gets the password.
    fn run(&self, commands: &str) -> String {
        let run = |words: &str| self.try_run(words.trim(), PASSWORD).unwrap_or_else(|error| panic!("{words}: {error}"));
        commands.split(';').map(run).fold(String::new(), |_, last| last)
    }

    fn connect(&self) -> Client {
        Client::over(TcpStream::connect(&self.addresses[0][0]).unwrap())
    }

    fn log_in(&self, user: &str) -> Client {
        let mut client = self.connect();
        assert_eq!(plain(&mut client, user, PASSWORD).map(|response| response.error_code), Some(0));
        client
    }

    fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.path("log")).unwrap()).into_owned()
    }

    fn metrics(&self) -> String {
        super::client::page_of(&self.addresses[0][1], "/metrics").unwrap().1
    }
}

impl Drop for Secured {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            let _ = node.kill();
            let _ = node.wait();
        }
        if std::thread::panicking() && !self.nodes.is_empty() {
            eprintln!("--- the nodes' log\n{}", self.log());
        }
    }
}

fn plain(client: &mut Client, user: &str, password: &str) -> Option<m::SaslAuthenticateResponse> {
    assert_eq!(client.ask(&m::SaslHandshakeRequest::default().with_mechanism(text("PLAIN")), 1)?.error_code, 0);
    client.ask(&m::SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0{password}").into()), 2)
}

fn is_served(client: &mut Client) -> bool {
    client.ask(&m::MetadataRequest::default(), 12).is_some()
}

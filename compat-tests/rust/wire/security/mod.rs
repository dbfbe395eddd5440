//! Logins, ACLs, quotas, TLS and the admin port. `compat-tests/security/` compares the ACLs of every API with Kafka's,
//! and runs real clients.
//!
//! These tests start their own nodes, also if `BOOTSTRAP` is set.

mod atomic;
mod bench;
mod http_proxy;
mod link;
mod logins;
mod passwords;
mod ports;
mod queues;
mod quotas;
mod records;
mod registry;
mod rights;
mod stale;
mod strangers;

use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;

use kafka_protocol::messages as m;

use super::client::Client;
use super::harness::http::page_of;
use super::harness::{Katomic, Machine, Node, found, http, issue_certificates, katomic, port, until};
use super::requests::{creation_of, name, new_topic, text};

const PASSWORD: &str = "correct-horse-battery";

/// SASL without TLS, so that the raw client can log in, and ACLs with the superuser `admin`.
const SASL: [&str; 5] = [
    "listener.security.protocol.map=SASL_PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
    "katomic.sasl.plain.without.tls=true",
    "authorizer.class.name=StandardAuthorizer",
    "super.users=User:admin",
];

/// Secured nodes that run in one directory. Their first user is `admin`, and every user has [`PASSWORD`].
struct Secured {
    nodes: Vec<Machine>,
    settings: Vec<String>,
    /// Variables for the nodes and for the commands.
    variables: Vec<(&'static str, String)>,
    dir: tempfile::TempDir,
}

impl Secured {
    /// Prepares nodes with [`SASL`] and further settings, which override those.
    fn new(nodes: usize, settings: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let nodes: Vec<_> = (0..nodes).map(|id| Machine::within(&dir, id)).collect();
        let variables = vec![
            ("RP_BOOTSTRAP_USER", format!("admin:{PASSWORD}")),
            ("KATOMIC_USER", "admin".to_owned()),
            ("KATOMIC_PASSWORD", PASSWORD.to_owned()),
            ("KATOMIC_BOOTSTRAP", nodes[0].kafka.clone()),
        ];
        let settings = SASL.iter().chain(settings).map(ToString::to_string).collect();
        Self { nodes, settings, variables, dir }
    }

    fn start(settings: &[&str]) -> Self {
        let mut secured = Self::new(1, settings);
        secured.restart();
        secured
    }

    fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    fn command(&self, words: &str) -> Katomic {
        katomic(words).current_dir(&self.dir).envs(self.variables.clone())
    }

    /// Stops the nodes that run with SIGTERM, starts all, and waits until they serve.
    fn restart(&mut self) {
        self.nodes.iter_mut().for_each(Machine::terminate);
        let node = Node::of(self.command("serve")).settings(&self.settings);
        let node = if self.nodes.len() > 1 { node.seeds(&self.nodes) } else { node.without(&["--rpc-addr"]) };
        for (id, machine) in self.nodes.iter_mut().enumerate() {
            machine.start(&node.clone().flags(&format!("--node-id {id}")).data_dir(format!("data-{id}")));
        }
        for machine in &self.nodes {
            self.command("health").admin(&machine.admin).until_ok();
            self.command("topic list --bootstrap").arg(&machine.kafka).until_ok();
        }
    }

    /// Runs `katomic` with these words and this input. Returns its standard output, or its standard error.
    fn try_run(&self, words: &str, input: &str) -> Result<String, String> {
        let output = self.command(words).run_with(input);
        if output.is_ok { Ok(output.out) } else { Err(output.err) }
    }

    /// Runs commands, separated by semicolons, and returns the output of the last. `user create` gets the password.
    fn run(&self, commands: &str) -> String {
        let run = |words: &str| self.try_run(words.trim(), PASSWORD).unwrap_or_else(|error| panic!("{words}: {error}"));
        commands.split(';').map(run).fold(String::new(), |_, last| last)
    }

    fn connect(&self) -> Client {
        Client::connect(&self.nodes[0].kafka).unwrap()
    }

    fn log_in(&self, user: &str) -> Client {
        let mut client = self.connect();
        assert_eq!(plain(&mut client, user, PASSWORD).map(|response| response.error_code), Some(0));
        client
    }

    fn log(&self) -> String {
        self.nodes.iter().map(Machine::log).collect()
    }

    fn metrics(&self) -> String {
        page_of(&self.nodes[0].admin, "/metrics").unwrap().1
    }
}

fn plain(client: &mut Client, user: &str, password: &str) -> Option<m::SaslAuthenticateResponse> {
    assert_eq!(client.ask(&m::SaslHandshakeRequest::default().with_mechanism(text("PLAIN")), 1)?.error_code, 0);
    client.ask(&m::SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0{password}").into()), 2)
}

fn is_served(client: &mut Client) -> bool {
    client.ask(&m::MetadataRequest::default(), 12).is_some()
}

//! A secured cluster admits a node only by its certificate or a superuser's password, or if an operator adds it.

use super::*;

const SASL: &str = "serve --set listener.security.protocol.map=SASL_PLAINTEXT";
const CLOSED: &str = "the cluster is secured";

/// Returns the words that start a node with the certificate of `name`. It trusts that name, and `node`.
fn with_tls(step: &str, name: &str) -> String {
    format!(
        "{SASL} --set katomic.rpc.tls={step} --set katomic.rpc.principals=User:CN=node;User:CN={name} \
         --set ssl.keystore.location={name}.pem --set ssl.truststore.location=ca.pem"
    )
}

#[test]
fn a_secured_cluster_with_an_unauthenticated_peer_port_adds_nodes_only_manually() {
    let mut nodes = Nodes::new(3);
    nodes.start(0, SASL, &[]);
    nodes.start(1, SASL, &[0]);
    nodes.start(2, "serve --node-id 8", &[0]);
    (1..3).for_each(|at| nodes.await_log(at, CLOSED));
    assert_eq!((nodes.members(0), nodes.id(1), nodes.id(2)), (vec![(0, true)], None, None));
    nodes.operate(0, &format!("add {}", nodes.all[1].rpc));
    assert_eq!(nodes.await_voters(&[0, 1]), [0, 1]);
    nodes.operate(0, &format!("add {}", nodes.all[2].rpc));
    assert_eq!(nodes.await_voters(&[0, 1, 2]), [0, 1, 8]);
}

#[test]
fn with_peer_tls_required_nodes_join_automatically_by_certificate() {
    let mut nodes = Nodes::new(4);
    issue_certificates(nodes.dir.path(), &[], &["node", "client"]);
    nodes.start(0, &with_tls("use", "node"), &[]);
    nodes.start(1, &with_tls("require", "node"), &[0]);
    // Until the last step, the port takes connections without TLS too.
    nodes.await_log(1, CLOSED);
    nodes.start(0, &with_tls("require", "node"), &[]);
    nodes.start(2, &with_tls("require", "client"), &[0]);
    nodes.start(3, "serve", &[0]);
    (2..4).for_each(|at| nodes.await_log(at, "waiting for the seeds"));
    assert_eq!((nodes.await_voters(&[0, 1]), nodes.id(2), nodes.id(3)), (vec![0, 1], None, None));
}

/// Starts a node with Redpanda's properties for logins, and this first user. The others name node 0.
fn start_as(nodes: &mut Nodes, at: usize, login: &str) {
    let node = Node::redpanda().settings(&["redpanda.enable_sasl=true", "redpanda.superusers=[root]"]);
    let node = node.env("RP_BOOTSTRAP_USER", login).seeds(&nodes.all[..at.min(1)]);
    nodes.all[at].start_with_new_log(&node);
}

#[test]
fn nodes_join_a_secured_cluster_by_a_superusers_password_and_the_others_warn() {
    let mut nodes = Nodes::new(4);
    for (at, login) in ["root:secret:SCRAM-SHA-512", "root:secret", "root:wrong"].into_iter().enumerate() {
        start_as(&mut nodes, at, login);
    }
    nodes.await_voters(&[0, 1]);
    let as_root =
        [("KATOMIC_USER", "root"), ("KATOMIC_PASSWORD", "secret"), ("KATOMIC_SASL_MECHANISM", "SCRAM-SHA-512")];
    katomic("user create ann").bootstrap(&nodes.all[0].kafka).envs(as_root).run_with("secret").ok();
    start_as(&mut nodes, 3, "ann:secret");
    let is_warning = |line: &str| line.contains("WARN") && line.contains("is no superuser, or has another password");
    until("both warn", || (2..4).all(|at| nodes.all[at].log().lines().any(is_warning)));
    assert_eq!((nodes.members(0).len(), nodes.id(2), nodes.id(3)), (2, None, None));
    start_as(&mut nodes, 2, "root:secret");
    assert_eq!(nodes.await_voters(&[0, 1, 2]), [0, 1, 2]);
}

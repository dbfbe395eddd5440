//! What the tests share to run the binary, start nodes, send HTTP requests and wait.

mod broker;
mod cluster;
mod command;
mod files;
pub mod http;
mod machine;
mod node;
mod sickness;

use std::time::{Duration, Instant};

pub use crate::ports::port;
pub use broker::{Broker, is_foreign};
pub use cluster::Cluster;
pub use command::{BUILT_BINARY, Katomic, Output, chosen_binary, katomic};
pub use files::{copy, issue_certificates, paths};
pub use machine::{Machine, Signal};
pub use node::Node;

/// Repeats `find` until it has a result, for at most a minute.
pub fn found<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        if let Some(result) = find() {
            return result;
        }
        assert!(Instant::now() < deadline, "not within a minute: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Waits until a condition holds, for at most a minute.
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    found(what, || holds().then_some(()));
}

/// Runs `send`, and waits until the node with this admin address has read from a Kafka connection. No other client may
/// send to that node meanwhile.
pub fn deliver(admin: &str, send: impl FnOnce()) {
    let name = r#"redpanda_rpc_received_bytes{redpanda_server="kafka"}"#;
    let received = || http::series(&http::page_of(admin, "/metrics").expect("the node runs").1, name);
    let before = received();
    send();
    until("the node has read the request", || received() > before);
}

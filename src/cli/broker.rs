//! The flags that all commands of Kafka's protocol share.

use clap::Args;

/// Which brokers to ask, and how to answer.
#[derive(Debug, Args)]
pub(super) struct Broker {
    /// Any node's Kafka address, or several, separated by commas.
    #[arg(long, global = true, env = "KATOMIC_BOOTSTRAP", default_value = "127.0.0.1:9092")]
    pub(super) bootstrap: String,
    /// Answers as JSON.
    #[arg(long, global = true)]
    pub(super) json: bool,
}

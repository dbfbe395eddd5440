//! Katomic: a Kafka-wire-compatible broker in which every write of a cluster is an entry of one Raft log.
//!
//! The modules follow in reading order. `docs/architecture.md` describes how data flows through them.

// The simulator builds only the modules up to `log`, so some of their items have no caller.
#![cfg_attr(feature = "simulation", allow(dead_code, unused_imports))]
#![cfg_attr(feature = "simulation", allow(missing_docs, reason = "`log::simulation` exports private types"))]

pub mod types;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "provides the threads and clocks")]
mod os;
#[cfg(feature = "simulation")]
pub use os::simulated;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
pub mod config;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
pub mod disk;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
pub mod wal;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
pub mod traces;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
mod tls;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
mod sasl;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
#[cfg(not(feature = "simulation"))]
mod store;
#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
#[cfg(feature = "simulation")]
pub mod store;

pub mod state;

pub mod leader;

#[cfg(not(feature = "simulation"))]
mod schemas;

#[cfg(not(feature = "simulation"))]
mod registry;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
pub mod segments;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
pub mod log;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
#[cfg(not(feature = "simulation"))]
pub mod read;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
#[cfg(not(feature = "simulation"))]
pub mod api;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
#[cfg(not(feature = "simulation"))]
pub mod net;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
#[cfg(not(feature = "simulation"))]
pub mod admin;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
#[cfg(not(feature = "simulation"))]
mod http;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
#[cfg(not(feature = "simulation"))]
mod client;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
#[cfg(not(feature = "simulation"))]
mod link;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
#[cfg(not(feature = "simulation"))]
pub mod cli;

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
#[cfg(not(feature = "simulation"))]
pub mod server;

#[cfg(test)]
mod testing;

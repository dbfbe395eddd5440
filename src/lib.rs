//! Katomic: a Kafka-wire-compatible broker in which every write of a cluster is an entry of one Raft log.
//!
//! The library exports only `run`, which is the command line. The simulator's build exports the modules that it drives
//! instead. The modules follow in reading order, and `docs/internals/architecture.md` follows one commit through them.
//!
//! Five modules are pure: `types`, `state`, `leader`, `schemas` and `registry`. They deny the clocks, threads and
//! unordered maps that `.clippy.toml` lists, so that the same input always gives the same result.

#![allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "only the pure modules deny them")]
// The simulator builds only the modules up to `log`, so some of their items have no caller.
#![cfg_attr(feature = "simulation", allow(dead_code, unused_imports))]
#![cfg_attr(
    feature = "simulation",
    allow(missing_docs, private_interfaces, clippy::len_without_is_empty, reason = "only the simulator sees them")
)]

#[cfg(not(feature = "simulation"))]
#[deny(clippy::disallowed_types, clippy::disallowed_methods)]
mod types;
#[cfg(feature = "simulation")]
pub mod types;

mod os;
#[cfg(feature = "simulation")]
pub use os::simulated;

#[cfg(not(feature = "simulation"))]
mod config;
#[cfg(feature = "simulation")]
pub mod config;

#[cfg(not(feature = "simulation"))]
mod disk;
#[cfg(feature = "simulation")]
pub mod disk;

mod wal;

mod traces;

mod egress;

mod tls;

mod sasl;

#[cfg(not(feature = "simulation"))]
mod store;
#[cfg(feature = "simulation")]
pub mod store;

#[cfg(not(feature = "simulation"))]
#[deny(clippy::disallowed_types, clippy::disallowed_methods)]
mod state;
#[cfg(feature = "simulation")]
pub mod state;

#[cfg(not(feature = "simulation"))]
#[deny(clippy::disallowed_types, clippy::disallowed_methods)]
mod leader;
#[cfg(feature = "simulation")]
pub mod leader;

#[cfg(not(feature = "simulation"))]
#[deny(clippy::disallowed_types, clippy::disallowed_methods)]
mod schemas;

#[cfg(not(feature = "simulation"))]
#[deny(clippy::disallowed_types, clippy::disallowed_methods)]
mod registry;

#[cfg(not(feature = "simulation"))]
mod segments;
#[cfg(feature = "simulation")]
pub mod segments;

#[cfg(not(feature = "simulation"))]
mod log;
#[cfg(feature = "simulation")]
pub mod log;

#[cfg(not(feature = "simulation"))]
mod read;

#[cfg(not(feature = "simulation"))]
mod api;

#[cfg(not(feature = "simulation"))]
mod net;

#[cfg(not(feature = "simulation"))]
mod admin;

#[cfg(not(feature = "simulation"))]
mod http;

#[cfg(not(feature = "simulation"))]
mod client;

#[cfg(not(feature = "simulation"))]
mod link;

#[cfg(not(feature = "simulation"))]
mod cli;
#[cfg(not(feature = "simulation"))]
pub use cli::run;

#[cfg(not(feature = "simulation"))]
mod server;

#[cfg(test)]
mod testing;

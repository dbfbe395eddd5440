//! Katomic: a Kafka-wire-compatible broker in which every write of a cluster is an entry of one Raft log.
//!
//! The entry point is `server::run`, which starts a node and returns when it has stopped. The modules follow in reading
//! order, and `docs/internals/architecture.md` follows one commit through them.
//!
//! Five modules are pure: `types`, `state`, `leader`, `schemas` and `registry`. They deny the clocks, threads and
//! unordered maps that `.clippy.toml` lists, so that the same input always gives the same result.

#![allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "only the pure modules deny them")]
// The simulator builds only the modules up to `log`, so some of their items have no caller.
#![cfg_attr(feature = "simulation", allow(dead_code, unused_imports))]
#![cfg_attr(feature = "simulation", allow(missing_docs, reason = "`log::simulation` exports private types"))]

#[deny(clippy::disallowed_types, clippy::disallowed_methods)]
pub mod types;

mod os;
#[cfg(feature = "simulation")]
pub use os::simulated;

pub mod config;

pub mod disk;

pub mod wal;

pub mod traces;

mod egress;

mod tls;

mod sasl;

#[cfg(not(feature = "simulation"))]
mod store;
#[cfg(feature = "simulation")]
pub mod store;

#[deny(clippy::disallowed_types, clippy::disallowed_methods)]
pub mod state;

#[deny(clippy::disallowed_types, clippy::disallowed_methods)]
pub mod leader;

#[cfg(not(feature = "simulation"))]
#[deny(clippy::disallowed_types, clippy::disallowed_methods)]
mod schemas;

#[cfg(not(feature = "simulation"))]
#[deny(clippy::disallowed_types, clippy::disallowed_methods)]
mod registry;

pub mod segments;

pub mod log;

#[cfg(not(feature = "simulation"))]
pub mod read;

#[cfg(not(feature = "simulation"))]
pub mod api;

#[cfg(not(feature = "simulation"))]
pub mod net;

#[cfg(not(feature = "simulation"))]
pub mod admin;

#[cfg(not(feature = "simulation"))]
mod http;

#[cfg(not(feature = "simulation"))]
mod client;

#[cfg(not(feature = "simulation"))]
mod link;

#[cfg(not(feature = "simulation"))]
pub mod cli;

#[cfg(not(feature = "simulation"))]
pub mod server;

#[cfg(test)]
mod testing;

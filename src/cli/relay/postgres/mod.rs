//! The relay's side of PostgreSQL: one connection for the replication stream, and one for queries.

pub(super) mod catalog;
pub(super) mod connection;
mod login;
pub(super) mod pgoutput;
pub(super) mod settings;

//! Forms the cluster, changes its members and its leader, and reports their status.

pub mod address_change;
pub mod bootstrap;
pub(super) mod commit_samples;
mod departure;
pub(super) mod elections;
pub(super) mod features;
mod handover;
pub mod identity;
pub(crate) mod join_proof;
pub mod leader_transfer;
pub mod listeners;
pub mod maintenance;
pub mod membership;
pub mod overview;
pub(crate) mod probe;
mod requests;
pub(super) mod second_cluster;
mod stale_names;
mod term_raise;
pub(super) mod users;

//! The group APIs: membership under both protocols, committed offsets, and administration.

pub mod admin;
pub mod classic;
pub mod consumer;
pub mod offsets;

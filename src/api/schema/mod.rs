//! The schemas of requests. Each request is checked against its schema before it is decoded.

pub mod requests;
pub(super) mod share;

pub use crate::types::schema::{Field, Kind, Schema, all, between, check_header, since, until};

//! A second crate root with only the modules that import nothing above `leader`. Their tests compile much faster here:
//! `cargo test --test rules leader::groups`.

#![allow(dead_code, unused_imports, reason = "the callers are in the modules that this root leaves out")]

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "does I/O")]
pub mod config;
pub mod leader;
pub mod state;
mod testing;
pub mod types;

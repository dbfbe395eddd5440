//! Tools that the unit tests share, and the tests of the repository's own rules.

pub(crate) mod fuzz;
pub(crate) mod golden;
mod layers;
mod tidy;
mod wait;

pub(crate) use wait::{PATIENCE, until, until_async};

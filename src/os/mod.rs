//! The threads, clocks and sockets that `log`, `wal` and `segments` use.
//!
//! In a normal build these are the types of std, parking_lot and tokio under another path. The `simulation` feature
//! swaps them for stand-ins that run on one thread in virtual time, so the simulator runs the same code as production.
//!
//! Begin reading at `real.rs`, which lists them. The stand-ins are in `simulated`.

#[cfg(not(feature = "simulation"))]
mod real;
#[cfg(feature = "simulation")]
pub mod simulated;
pub(crate) mod tasks;

#[cfg(not(feature = "simulation"))]
pub(crate) use real::*;
#[cfg(feature = "simulation")]
pub(crate) use simulated::*;

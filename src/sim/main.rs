//! The simulator: real nodes, with a simulated network, disks and clocks, and clients, all driven by one seed.
//!
//! `docs/internals/decisions/0003-the-simulator-runs-the-real-node.md` explains it. `scripts/sim.sh` runs it.
//!
//! | in production | in the simulator |
//! |---|---|
//! | a process | a tokio runtime with a paused clock, which runs one millisecond at a time |
//! | a thread | a coroutine (the `corosensei` crate), which gives way only where it blocks |
//! | TCP between nodes | streams in memory, with delays and cuts for each direction |
//! | the disk | `FaultyDisk`, which loses unsynced writes at a power cut, with slow syncs of the log |
//! | the system's random numbers | the seed's, by replacing `getrandom` in the test program |

#![allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "starts tasks and sets the nodes' clocks")]

mod clients;
mod disk;
#[cfg(target_os = "linux")]
mod entropy;
mod faults;
mod invariants;
mod lasting;
mod mutants;
mod network;
mod node;
mod operator;
mod oracle;
mod records;
mod rng;
mod run;
mod scenarios;
mod seeds;
mod store;
mod trace;
mod walk;
mod world;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

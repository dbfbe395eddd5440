//! What an operator does to real processes and their store: the seeded walk, and fixed cases.
//!
//! These tests start their own nodes, also if `BOOTSTRAP` is set. `KATOMIC_BIN` runs them against another build.

mod careless;
mod clients;
mod files;
mod histories;
mod load;
mod losses;
mod mirrors;
mod monitor;
mod one_round;
mod page;
mod readers;
mod real;
mod residents;
#[path = "../../../src/sim/rng.rs"]
pub mod rng;
mod running;
mod schemas;
mod send_order;
mod site;
mod standby;
mod topic_restore;
#[path = "../../../src/sim/walk/mod.rs"]
mod walk;
mod workers;

use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};

use walk::steps::{Plan, shorten};

fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).map_or(otherwise, |text| text.parse().unwrap())
}

/// Plays a walk, and returns its panic message if it fails.
fn failure_of(seed: u64, skipped: u64) -> Option<String> {
    let panic = std::panic::catch_unwind(|| {
        walk::play(&mut site::Site::with_registry().with_all_writers().with_source(), &Plan::of(seed, skipped))
    })
    .err()?;
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    Some(text.unwrap_or_default().to_owned())
}

#[test]
fn seeded_walks_of_operator_actions_on_real_nodes_match_the_model() {
    let next = AtomicU64::new(number("SIM_FROM", 0));
    let end = next.load(Ordering::Relaxed) + number("SIM_WALKS", 1);
    let has_failed = |seed: &u64| {
        let failure = failure_of(*seed, number("SIM_WALK", 0));
        // Captured output appears only after the walk is shortened, which takes many minutes.
        let outcome = failure.as_ref().map_or_else(|| "passed".to_owned(), |text| format!("FAILED\n{text}"));
        writeln!(std::io::stderr(), "walk {seed} {outcome}").unwrap();
        failure.is_some()
    };
    let seeds = || std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|seed| *seed < end);
    let failed: Vec<u64> = std::thread::scope(|scope| {
        let start = |_| scope.spawn(|| seeds().filter(has_failed).collect::<Vec<_>>());
        let jobs: Vec<_> = (0..number("SIM_JOBS", 4)).map(start).collect();
        jobs.into_iter().flat_map(|job| job.join().unwrap()).collect()
    });
    if let Some(first) = failed.first().copied() {
        let given = std::env::var_os("SIM_WALK").map(|_| number("SIM_WALK", 0));
        let skipped = given.unwrap_or_else(|| shorten(first, |skipped| failure_of(first, skipped).is_some()));
        let plan = Plan::of(first, skipped);
        panic!("walks {failed:?} failed; `SIM_WALK={skipped} scripts/sim.sh --walk-real 1 {first}` plays: {plan:?}");
    }
}

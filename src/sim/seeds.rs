//! Runs seeds, each in a process of its own, and checks the simulator itself: replay, mutants and how much happens.
//!
//! A process of its own makes a seed replay exactly, and contains a node that aborts.
//!
//! A seed draws its schedule:
//!
//! - **2 of 3** have 12 s of short, overlapping faults: power cuts, double crashes, failed syncs, pauses, cut and lossy
//!   networks, clock jumps, restarts and leader transfers. Afterwards, every request is answered and all replicas
//!   agree.
//! - **1 of 3** has one lasting fault: latency, slow syncs, a partial partition, a lost minority, a removed log, a
//!   reverted disk, a flipped bit, leaders that die in turn, or a sick node. Writes are acknowledged within 10 s
//!   whenever a majority is connected. An election gets 30 s under latency, and slow syncs add 20 times their duration.
//! - **In 2 of 13,** a bulk writer joins. Scenarios bound a small write's delay beside it, with limited bandwidth.
//! - **In 6 of 17,** also of the walks, queue workers release, reject, stall, post twice and die. Each record is
//!   settled once, with its output or one dead letter, on every replica and in every restore.
//! - **In 2 of 11,** the backup and a tiered topic use a faulty object store. Restores to several indexes equal the
//!   state that the cluster had there. No object with content was overwritten.
//!
//! A sick node has a hung disk, a full disk or a starved CPU. Bulk writes and reads of old records must go on beside
//! it. Neither a sick node nor dying leaders may lose a transaction.

use std::io::Write;
use std::ops::Range;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::mutants::{ALL, Mutant};
use super::operator;
use super::run::{Summary, has_store, run};
use super::walk::steps::{Plan, Step, shorten};

/// Seeds that run by default.
const SEEDS: u64 = 200;
/// Lines of a failed run that are shown.
const LINES_MAX: usize = 200;
/// A seed takes about a second. After this long it has deadlocked.
const SEED_WITHIN: Duration = Duration::from_secs(300);

/// What a seed decides.
#[derive(Clone, Copy)]
enum Kind {
    Faults(Mutant),
    /// The operator's walk, without the steps whose bits are set.
    Walk(u64),
}

const FAULTS: Kind = Kind::Faults(Mutant::None);

fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).map_or(otherwise, |text| text.parse().expect("a number"))
}

/// Runs a seed in a child process. The error is the end of its output.
fn run_child(seed: u64, kind: Kind, is_verbose: bool) -> Result<Summary, String> {
    let (name, value) = match kind {
        Kind::Faults(mutant) => ("SIM_MUTANT", serde_json::to_string(&mutant).expect("a name")),
        Kind::Walk(skipped) => ("SIM_WALK", skipped.to_string()),
    };
    let output = Command::new(std::env::current_exe().expect("the test program has a path"))
        .args(["seeds::one_seed_of_the_simulation_keeps_all_invariants", "--exact", "--ignored", "--nocapture"])
        .env("SIM_SEED", seed.to_string())
        .env(name, value)
        .env("SIM_VERBOSE", u8::from(is_verbose).to_string())
        .output()
        .expect("the test program starts");
    let text = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = text.lines().collect();
    let summary = lines.last().and_then(|line| serde_json::from_str(line).ok()).filter(|_| output.status.success());
    summary.ok_or_else(|| lines[lines.len().saturating_sub(LINES_MAX)..].join("\n"))
}

/// Runs seeds on all cores and shows progress. Panics after all have run if any failed.
fn must_hold(kind: Kind, seeds: Range<u64>) -> Vec<Summary> {
    let (next, mut stderr) = (AtomicU64::new(seeds.start), std::io::stderr());
    let work = || {
        let mine = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|seed| *seed < seeds.end);
        let results = mine.map(|seed| (seed, run_child(seed, kind, false))).inspect(|(seed, result)| {
            let _ = match result {
                Err(text) => writeln!(std::io::stderr(), "seed {seed} FAILED: {}", text.trim()),
                Ok(_) if seed % 100 == 99 => writeln!(std::io::stderr(), "seed {seed} of {seeds:?} is done"),
                Ok(_) => Ok(()),
            };
        });
        results.collect::<Vec<_>>()
    };
    let results: Vec<_> = std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("it only starts processes")).collect()
    });
    let failed: Vec<u64> = results.iter().filter(|(_, result)| result.is_err()).map(|(seed, _)| *seed).collect();
    if let (Some(first), Kind::Walk(_)) = (failed.first(), kind) {
        let skipped = shorten(*first, |skipped| run_child(*first, Kind::Walk(skipped), false).is_err());
        let plan = Plan::of(*first, skipped);
        panic!("walks {failed:?} failed; `scripts/sim.sh --walk-seed {first} {skipped}` replays this: {plan:?}");
    } else if let Some(first) = failed.first() {
        let _ = writeln!(stderr, "{}", run_child(*first, FAULTS, true).err().unwrap_or_default());
        panic!("seeds {failed:?} failed; `scripts/sim.sh --seed {first}` replays the first");
    }
    results.into_iter().filter_map(|(_, result)| result.ok()).collect()
}

#[test]
fn simulated_fault_runs_keep_all_invariants_and_reach_minimum_coverage() {
    let summaries = must_hold(FAULTS, 0..number("SIM_COUNT", SEEDS));
    let mean = |count: fn(&Summary) -> u64| summaries.iter().map(count).sum::<u64>() as f64 / summaries.len() as f64;
    for (what, mean, least) in [
        ("committed transactions", mean(|run| run.counts.committed), 50.0),
        ("aborted transactions", mean(|run| run.counts.nothing), 10.0),
        ("lost transactions", mean(|run| run.counts.lost), 2.0),
        ("fenced producers", mean(|run| run.counts.fenced), 0.1),
        ("acknowledged batches", mean(|run| run.counts.acked), 50.0),
        ("terms", mean(|run| run.counts.terms), 2.0),
        ("transactions with offsets", mean(|run| run.counts.with_offsets), 5.0),
        ("plain offset commits", mean(|run| run.counts.plain_commits), 5.0),
        ("fused offset commits", mean(|run| run.counts.fused_commits), 5.0),
        ("atomic writes", mean(|run| run.counts.atomic_writes), 20.0),
        ("failed conditions", mean(|run| run.counts.unmet), 5.0),
        ("restarts of fenced producers", mean(|run| run.counts.restarted), 0.1),
        ("grants", mean(|run| run.counts.grants), 1.0),
        ("partial steps", mean(|run| run.counts.partial_steps), 1.0),
        ("aborts refused after an unseen commit", mean(|run| run.counts.refused_aborts), 0.1),
        ("transactions recovered from a standby", mean(|run| run.counts.recovered), 0.1),
        ("entries of the archiver", mean(|run| run.counts.archive_changes), 5.0),
        ("reads of evicted segments", mean(|run| run.counts.cold_reads), 3.0),
        ("commit markers", mean(|run| run.counts.commit_markers), 50.0),
        ("abort markers", mean(|run| run.counts.abort_markers), 10.0),
        ("changes of the order during a transaction", mean(|run| run.counts.switches_while_open), 0.5),
        ("reads that an open transaction holds back", mean(|run| run.counts.held_back_reads), 20.0),
        ("reads that skip aborted batches", mean(|run| run.counts.filtered_reads), 20.0),
        ("copies of the link", mean(|run| run.counts.copies), 10.0),
        ("repeated or late copies", mean(|run| run.counts.idle_copies), 3.0),
        ("accepted jobs", mean(|run| run.counts.accepted_jobs), 100.0),
        ("posted jobs", mean(|run| run.counts.posted_jobs), 30.0),
        ("failed last attempts", mean(|run| run.counts.exhausted_jobs), 0.5),
        ("acknowledgements without a lock", mean(|run| run.counts.late_acks), 0.2),
        ("posts of settled jobs", mean(|run| run.counts.late_posts), 0.5),
        ("dead letters", mean(|run| run.counts.letters), 2.0),
        ("restores", mean(|run| run.counts.restores), 0.5),
    ] {
        assert!(mean >= least, "only {mean} {what} per seed");
    }
}

#[test]
fn operators_walks_on_a_simulated_cluster_match_the_model() {
    let (from, count) = (number("SIM_FROM", 0), number("SIM_WALKS", number("SIM_COUNT", SEEDS) / 2));
    let summaries = must_hold(Kind::Walk(0), from..from + count);
    assert!(summaries.iter().all(|walk| walk.counts.committed > 10 && walk.counts.acked > 10), "a walk had no load");
    assert!(summaries.iter().all(|walk| walk.counts.fused_commits > 0), "a walk had no fused commit");
    assert!(summaries.iter().any(|walk| walk.counts.filtered_reads > 0), "no walk had send order");
    assert!(summaries.iter().any(|walk| walk.counts.copies > 0), "no walk had a link");
    assert!(summaries.iter().any(|walk| walk.counts.posted_jobs > 0 && walk.counts.letters > 0), "no walk had queues");
}

#[test]
fn a_node_with_the_id_of_a_former_sole_voter_does_not_elect_itself_while_it_catches_up() {
    for seed in 0..6 {
        operator::run(seed, &Plan { nodes: 1, steps: vec![Step::ReplaceAll; 4], ..Plan::of(seed, 0) }, false);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "the system's random numbers are replaced on Linux only")]
fn a_simulation_is_deterministic_for_its_seed() {
    for seed in (0..3).chain((0..SEEDS).find(|seed| has_store(*seed))) {
        let first = run_child(seed, FAULTS, false).unwrap();
        assert_eq!(first, run_child(seed, FAULTS, true).unwrap());
        assert_ne!(first.checksum, run_child(seed + 1_000, FAULTS, false).unwrap().checksum);
    }
}

#[test]
fn the_simulation_catches_every_injected_bug() {
    for mutant in ALL {
        assert!(
            (0..SEEDS).any(|seed| run_child(seed, Kind::Faults(mutant), false).is_err()),
            "{mutant:?} survives {SEEDS} seeds"
        );
    }
}

#[test]
#[ignore = "scripts/sim.sh --seed N, and the child process of the other tests"]
fn one_seed_of_the_simulation_keeps_all_invariants() {
    let mutant = std::env::var("SIM_MUTANT").map_or(Mutant::None, |name| serde_json::from_str(&name).unwrap());
    let (seed, is_verbose) = (number("SIM_SEED", 0), number("SIM_VERBOSE", 1) > 0);
    let (sender, result) = std::sync::mpsc::channel();
    let run = move || match std::env::var_os("SIM_WALK") {
        Some(_) => operator::run(seed, &Plan::of(seed, number("SIM_WALK", 0)), is_verbose),
        None => run(seed, mutant, is_verbose),
    };
    // A new thread has drawn no random numbers yet.
    std::thread::spawn(move || sender.send(run()).is_ok());
    match result.recv_timeout(SEED_WITHIN) {
        Ok(summary) => writeln!(std::io::stderr(), "{}", serde_json::to_string(&summary).unwrap()).unwrap(),
        Err(std::sync::mpsc::RecvTimeoutError::Timeout) => panic!("the simulation has deadlocked"),
        // The thread has printed its panic.
        Err(_) => std::process::exit(1),
    }
}

#[test]
#[ignore = "scripts/sim.sh COUNT"]
fn many_seeds_of_the_simulation_keep_all_invariants() {
    let from = number("SIM_FROM", 0);
    must_hold(FAULTS, from..from + number("SIM_COUNT", 5_000));
}

//! Seeded faults against real nodes on real threads and sockets. This covers the races that the simulator cannot play.
//!
//! The seed decides what fails and when, and what a power cut leaves. The machine decides the rest, so a run does not
//! replay. `SIM_SEED=n cargo test --lib lossy::one_seed -- --ignored` tries a seed again, and `scripts/sim.sh --real`
//! runs many.

use std::io::Write;
use std::sync::atomic::Ordering;

use super::*;
use crate::disk::File;

mod clients;
mod lasting;
mod oracle;
mod relay;
mod replicas;
mod rig;
#[path = "../../../sim/rng.rs"]
mod rng;
mod world;

use clients::Session;
use oracle::Counts;
use relay::ProposalResult;
use rng::Rng;
use world::{FOUNDERS, World, Wrap};

/// How long things go wrong.
const TROUBLE_MS: u64 = 4_000;
/// How long everything may take to end once nothing goes wrong any more.
const ENDS_WITHIN: Duration = Duration::from_secs(30);

/// How long everything may take to end where it is known already that something is wrong.
const BROKEN_ENDS_WITHIN: Duration = Duration::from_millis(500);

/// A machine that stood still for longer than an election takes proves nothing where something only came to no end.
const STOOD_STILL_MS: u64 = 300;
/// How it is told that something came to no end.
const ENDLESS: &str = "did not come to its end";
/// How it is told that this proves nothing.
const TOO_SLOW: &str = "the machine stood still";

/// Whom something happens to; who leads is seen when it does.
#[derive(Clone, Copy, Debug)]
enum Who {
    Leader,
    Follower(usize),
    Any(usize),
}

/// Which directions of a node's links.
#[derive(Clone, Copy, Debug)]
enum Way {
    In,
    Out,
    Both,
}

/// One thing that goes wrong.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Delay { from: usize, to: usize, ms: u64, for_ms: u64 },
    Hold { from: usize, to: usize, for_ms: u64 },
    Isolate { who: Who, way: Way, for_ms: u64 },
    Doom { from: usize, to: usize, fate: ProposalResult },
    DoomAll { who: Who, fate: ProposalResult },
    Cuts { per_mille: u64, for_ms: u64 },
    Kill { who: Who, silent: bool, for_ms: u64 },
    KillAll { for_ms: u64 },
    CutPower { who: Who, calls: u32, for_ms: u64 },
    FailSync { who: Who, syncs: u32, for_ms: u64 },
    Stop { who: Who, aside: bool, for_ms: u64 },
    SlowDisk { who: Who, for_ms: u64 },
    SlowDisksThenKillAll { for_ms: u64 },
    Transfer,
    Checkpoint { who: Who },
    Join,
}

fn who(rng: &mut Rng) -> Who {
    let at = rng.index(FOUNDERS);
    match rng.below(4) {
        0 | 1 => Who::Leader,
        2 => Who::Follower(at),
        _ => Who::Any(at),
    }
}

fn fault(rng: &mut Rng, kind: u64) -> Fault {
    let (from, other) = (rng.index(FOUNDERS), 1 + rng.index(FOUNDERS - 1));
    let to = (from + other) % FOUNDERS;
    let who = who(rng);
    let for_ms = if rng.chance(700) { rng.between(50, 700) } else { rng.between(700, 2_500) };
    let fate = [ProposalResult::Cut, ProposalResult::Reset, ProposalResult::Lost][rng.index(3)];
    match kind {
        0 => Fault::Delay { from, to, ms: rng.between(2, 120), for_ms },
        1 => Fault::Hold { from, to, for_ms },
        2 => {
            // Often for long enough to elect another leader beside one that is cut off.
            let for_ms = if rng.chance(500) { rng.between(1_500, 3_000) } else { for_ms };
            Fault::Isolate { who, way: [Way::In, Way::Out, Way::Both][rng.index(3)], for_ms }
        }
        3 => Fault::Doom { from, to, fate },
        4 => Fault::DoomAll { who, fate },
        5 => Fault::Cuts { per_mille: rng.between(1, 60), for_ms },
        6 => Fault::Kill { who, silent: rng.chance(500), for_ms },
        7 => Fault::KillAll { for_ms: for_ms.min(500) },
        8 => Fault::CutPower { who, calls: rng.between(1, 40) as u32, for_ms },
        9 => Fault::FailSync { who, syncs: rng.between(1, 10) as u32, for_ms },
        10 => Fault::Stop { who, aside: rng.chance(500), for_ms },
        11 => Fault::Transfer,
        12 => Fault::SlowDisk { who, for_ms },
        13 => Fault::SlowDisksThenKillAll { for_ms: for_ms.min(300) },
        _ => Fault::Checkpoint { who },
    }
}

/// What goes wrong, and when. Not every run has every kind: where all is possible, some are never alone.
fn plan(seed: u64) -> Vec<(u64, Fault)> {
    let mut rng = Rng::new(seed ^ 0x706c_616e);
    let kinds: Vec<u64> = (0..=14).filter(|_| rng.chance(600)).collect();
    let (pace_ms, joins_ms) = (rng.between(60, 700), rng.chance(400).then(|| rng.between(300, 3_000)));
    let mut plan: Vec<(u64, Fault)> = joins_ms.map(|at| (at, Fault::Join)).into_iter().collect();
    let mut at_ms = 300;
    while at_ms < TROUBLE_MS {
        if let Some(kind) = kinds.get(rng.index(kinds.len().max(1))) {
            plan.push((at_ms, fault(&mut rng, *kind)));
        }
        at_ms += rng.between(20, 2 * pace_ms);
    }
    plan.sort_by_key(|(at_ms, _)| *at_ms);
    plan
}

impl World {
    fn resolve(&self, who: Who) -> usize {
        let leader = self.leader();
        match who {
            Who::Leader => leader.unwrap_or(0),
            Who::Follower(at) if leader == Some(at) => (at + 1) % FOUNDERS,
            Who::Follower(at) | Who::Any(at) => at,
        }
    }

    /// Lets something happen; what takes time goes on beside what follows.
    fn strike(self: &Arc<Self>, fault: Fault) -> tokio::task::JoinHandle<()> {
        self.note(format_args!("{fault:?}, node {:?} leads", self.leader().map(|at| at + 1)));
        let world = self.clone();
        tokio::spawn(async move {
            let sleep = |ms| tokio::time::sleep(Duration::from_millis(ms));
            let net = &world.net;
            match fault {
                Fault::Delay { from, to, ms, for_ms } => {
                    net.delay(from, to, ms);
                    sleep(for_ms).await;
                    net.delay(from, to, 0);
                }
                Fault::Hold { from, to, for_ms } => world.held(&[(from, to)], for_ms).await,
                Fault::Isolate { who, way, for_ms } => {
                    let at = world.resolve(who);
                    let others = (0..relay::NODES_MAX).filter(|other| *other != at);
                    let ways: Vec<(usize, usize)> = match way {
                        Way::In => others.map(|other| (other, at)).collect(),
                        Way::Out => others.map(|other| (at, other)).collect(),
                        Way::Both => others.flat_map(|other| [(other, at), (at, other)]).collect(),
                    };
                    world.held(&ways, for_ms).await;
                }
                Fault::Doom { from, to, fate } => net.doom(from, to, fate),
                Fault::DoomAll { who, fate } => {
                    let at = world.resolve(who);
                    net.doom(at, at, fate);
                }
                Fault::Cuts { per_mille, for_ms } => {
                    net.cut_some(per_mille);
                    sleep(for_ms).await;
                    net.cut_some(0);
                }
                Fault::Kill { who, silent, for_ms } => {
                    let at = world.resolve(who);
                    world.kill(at, silent);
                    sleep(for_ms).await;
                    world.start(at).await;
                }
                Fault::KillAll { for_ms } => {
                    let members = world.members();
                    members.iter().for_each(|at| world.kill(*at, true));
                    sleep(for_ms).await;
                    futures_util::future::join_all(members.iter().map(|at| world.start(*at))).await;
                }
                Fault::CutPower { who, calls, for_ms } => {
                    let at = world.resolve(who);
                    world.break_disk(at, |disk| disk.cut_power_in(calls)).await;
                    sleep(for_ms).await;
                    world.start(at).await;
                }
                Fault::FailSync { who, syncs, for_ms } => {
                    let at = world.resolve(who);
                    world.break_disk(at, |disk| disk.fail_sync_in(syncs)).await;
                    sleep(for_ms).await;
                    world.start(at).await;
                }
                Fault::Stop { who, aside, for_ms } => {
                    let at = world.resolve(who);
                    world.stop(at, aside).await;
                    sleep(for_ms).await;
                    world.start(at).await;
                }
                Fault::SlowDisk { who, for_ms } => {
                    let at = world.resolve(who);
                    world.gate(at, GateDisk::close);
                    sleep(for_ms).await;
                    world.gate(at, GateDisk::open);
                }
                Fault::SlowDisksThenKillAll { for_ms } => {
                    let members = world.members();
                    members.iter().for_each(|at| world.gate(*at, GateDisk::close));
                    sleep(for_ms).await;
                    members.iter().for_each(|at| world.kill(*at, true));
                    // Whoever was up only in between.
                    members.iter().for_each(|at| world.gate(*at, GateDisk::open));
                    futures_util::future::join_all(members.iter().map(|at| world.start(*at))).await;
                }
                Fault::Transfer => {
                    if let Some(log) = world.leader().and_then(|at| world.log(at)) {
                        let _ = log.transfer_leadership(None).await;
                    }
                }
                Fault::Checkpoint { who } => {
                    if let Some(log) = world.log(world.resolve(who)) {
                        let _ = log.checkpoint().await;
                    }
                }
                Fault::Join => world.clone().join().await,
            }
        })
    }

    async fn held(&self, ways: &[(usize, usize)], for_ms: u64) {
        ways.iter().for_each(|(from, to)| self.net.hold(*from, *to));
        tokio::time::sleep(Duration::from_millis(for_ms)).await;
        ways.iter().for_each(|(from, to)| self.net.release(*from, *to));
    }

    /// Looks at everything, again and again.
    async fn observe(self: Arc<Self>, mut rng: Rng) {
        loop {
            self.watch();
            if rng.chance(100)
                && let Some(view) = self.view(rng.index(relay::NODES_MAX)).await
            {
                self.oracle.lock().look(&view);
            }
            let due = Instant::now() + Duration::from_millis(10);
            tokio::time::sleep(Duration::from_millis(10)).await;
            self.stood_still_ms.fetch_max(due.elapsed().as_millis() as u64, Ordering::Relaxed);
        }
    }

    /// Waits until all members hold the same, byte by byte, and looks at each for the last time.
    async fn agree(&self) {
        let members = self.members();
        loop {
            let wholes: Vec<_> = members.iter().map(|at| self.whole(*at)).collect();
            if let Some(Some((index, bytes))) = wholes.first()
                && wholes.iter().all(|whole| whole.as_ref().is_some_and(|(other, _)| other == index))
                && self.leader().is_some()
            {
                if !wholes.iter().flatten().all(|(_, other)| other == bytes) {
                    self.wrong(format!("the replicas differ, all at index {}", index.0));
                }
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        for at in members {
            match self.view(at).await {
                Some(view) => self.oracle.lock().last_look(&view),
                None => self.wrong(format!("node {} cannot be read", at + 1)),
            }
        }
    }

    /// What a run that does not end waits for.
    fn standing(&self) -> String {
        let of = |at: &usize| match self.log(*at) {
            Some(log) => {
                let status = log.status();
                let (leader, term) = (status.leader, status.term.0);
                let voters: Vec<u64> =
                    status.members.iter().filter(|node| node.voter).map(|node| node.node_id).collect();
                format!("node {}: leader {leader:?} term {term} applied {:?} voters {voters:?}", at + 1, status.applied)
            }
            None => format!("node {} is down", at + 1),
        };
        self.members().iter().map(of).collect::<Vec<_>>().join("; ")
    }
}

/// What a run was like.
#[derive(Clone, Copy, Debug)]
struct Summary {
    counts: Counts,
    terms: usize,
    connections: u64,
    troubled: u64,
    took: Duration,
}

impl std::fmt::Display for Summary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Counts { acked, committed, nothing, lost, offsets_read, views } = self.counts;
        let Self { terms, connections, troubled, took, .. } = self;
        write!(
            f,
            "{acked} acked, {committed} transactions ({nothing} not, {lost} lost), {offsets_read} offsets read, "
        )?;
        write!(f, "{views} views, {terms} terms, {troubled} of {connections} connections broken, {took:.1?}")
    }
}

async fn drive(world: &Arc<World>, seed: u64, plan: Vec<(u64, Fault)>) {
    let starting = (0..FOUNDERS).map(|at| world.start(at));
    futures_util::future::join_all(starting).await;
    let mut rng = Rng::new(seed);
    let mut session = |late| Session::new(world, rng.next(), late);
    let created = clients::create(session(0));
    if tokio::time::timeout(ENDS_WITHIN, created).await.is_err() {
        return world.wrong(format!("to create a topic {ENDLESS}: {}", world.standing()));
    }
    let late = if seed.is_multiple_of(2) { 40 } else { 0 };
    let named = |name: &str| name.to_owned();
    let groups = vec![named("w0"), named("w1"), named("t0"), named("t1")];
    let more = groups.clone();
    let mut clients = vec![
        (named("w0"), tokio::spawn(clients::writer(session(0), named("w0"), 0))),
        (named("w1"), tokio::spawn(clients::writer(session(0), named("w1"), 1))),
        (named("o0"), tokio::spawn(clients::once(session(0), named("o0"), 0))),
        (named("t0"), tokio::spawn(clients::transactions(session(late), named("t0")))),
        (named("t1"), tokio::spawn(clients::transactions(session(late), named("t1")))),
        (named("r0"), tokio::spawn(clients::reader(session(0), groups))),
        (named("r1"), tokio::spawn(clients::reader(session(0), more))),
    ];
    let observer = tokio::spawn(world.clone().observe(Rng::new(rng.next())));
    let began = tokio::time::Instant::now();
    for (at_ms, fault) in plan {
        tokio::time::sleep_until(began + Duration::from_millis(at_ms)).await;
        clients.push((format!("{fault:?}"), world.strike(fault)));
    }
    tokio::time::sleep_until(began + Duration::from_millis(TROUBLE_MS)).await;
    world.net.heal();
    (0..relay::NODES_MAX).for_each(|at| world.gate(at, GateDisk::open));
    world.note("peace");
    // A run that is broken already need not end.
    let broken = !world.oracle.lock().wrong.is_empty();
    let ending = tokio::time::Instant::now() + if broken { BROKEN_ENDS_WITHIN } else { ENDS_WITHIN };
    // What was struck ends by itself; then whoever is down still is started.
    let (clients, faults) = clients.split_at_mut(7);
    finish(world, faults, ending).await;
    futures_util::future::join_all(world.members().into_iter().map(|at| world.start(at))).await;
    // Who works only now has a cluster without trouble.
    tokio::time::sleep(Duration::from_millis(300)).await;
    world.over.store(true, Ordering::Relaxed);
    finish(world, clients, ending).await;
    world.note("all have ended");
    // Clients that still work make a last look mean nothing.
    let working = clients.iter().any(|(_, task)| !task.is_finished());
    if !working && tokio::time::timeout_at(ending, world.agree()).await.is_err() {
        world.wrong(format!("to agree {ENDLESS}: {}", world.standing()));
    }
    if observer.is_finished() {
        world.wrong(format!("the observer ended: {:?}", observer.await));
    } else {
        observer.abort();
    }
    if !broken {
        world.end().await;
    }
}

/// Waits for tasks, and tells which do not end or panic.
async fn finish(world: &World, tasks: &mut [(String, tokio::task::JoinHandle<()>)], until: tokio::time::Instant) {
    for (name, task) in tasks {
        match tokio::time::timeout_at(until, &mut *task).await {
            Ok(Ok(())) => {}
            Ok(Err(panic)) => world.wrong(format!("{name}: {panic}")),
            Err(_) => world.wrong(format!("{name} {ENDLESS}; {}", world.standing())),
        }
    }
}

/// One run; the error tells what broke, and what led to it.
fn run(seed: u64, plan: Vec<(u64, Fault)>, wrap: Option<Wrap>) -> Result<Summary, String> {
    let began = Instant::now();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let result = runtime.block_on(async {
        let world = World::new(seed, wrap);
        drive(&world, seed, plan).await;
        let oracle = world.oracle.lock();
        if !oracle.wrong.is_empty() {
            let wrong: Vec<&str> = oracle.wrong.iter().take(20).map(String::as_str).collect();
            let still_ms = world.stood_still_ms.load(Ordering::Relaxed);
            let slow = still_ms > STOOD_STILL_MS && wrong.iter().all(|what| what.contains(ENDLESS));
            let slow = if slow { format!("{TOO_SLOW}, for {still_ms} ms: ") } else { String::new() };
            return Err(format!("seed {seed}:\n{}\n\nseed {seed}: {slow}{}", world.trace(), wrong.join("\n  ")));
        }
        let (connections, troubled) = (&world.net.opened, &world.net.troubled);
        Ok(Summary {
            counts: oracle.counts,
            terms: oracle.terms(),
            connections: connections.load(Ordering::Relaxed),
            troubled: troubled.load(Ordering::Relaxed),
            took: began.elapsed(),
        })
    });
    runtime.shutdown_background();
    result
}

/// Runs seeds side by side: each waits most of its time.
fn run_all(seeds: &[u64]) -> Vec<(u64, Result<Summary, String>)> {
    std::thread::scope(|scope| {
        let running: Vec<_> =
            seeds.iter().map(|seed| (*seed, scope.spawn(move || run(*seed, plan(*seed), None)))).collect();
        running.into_iter().map(|(seed, run)| (seed, run.join().expect("a run does not panic"))).collect()
    })
}

#[test]
fn client_guarantees_hold_under_network_and_disk_faults() {
    let (mut acked, mut committed, mut offsets_read, mut views, mut troubled) = (0, 0, 0, 0, 0);
    for (seed, mut result) in run_all(&[1, 2, 3]) {
        // Where the machine stood still that proves nothing, so it is tried again, alone.
        let mut more = 0..3;
        while result.as_ref().is_err_and(|text| text.contains(TOO_SLOW)) && more.next().is_some() {
            result = run(seed, plan(seed), None);
        }
        let Summary { counts, troubled: broken, .. } = result.unwrap_or_else(|text| panic!("{text}"));
        acked += counts.acked;
        committed += counts.committed;
        offsets_read += counts.offsets_read;
        views += counts.views;
        troubled += broken;
    }
    // A busy machine gets little done; nothing at all would prove nothing.
    let done = [acked, committed, offsets_read, views, troubled];
    assert!(done.iter().all(|count| *count > 3), "{done:?}");
}

/// A disk that says of every file that it is synced, and of which nothing is.
#[derive(Debug)]
struct Lying(FaultyDisk);

#[derive(Debug)]
struct LyingFile(Arc<dyn File>);

impl Disk for Lying {
    fn open(&self, path: &Path, create: bool) -> std::io::Result<Arc<dyn File>> {
        Ok(Arc::new(LyingFile(self.0.open(path, create)?)))
    }
    fn create_dir_all(&self, path: &Path) -> std::io::Result<()> {
        self.0.create_dir_all(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> std::io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> std::io::Result<()> {
        self.0.remove_file(path)
    }
    fn remove_dir_all(&self, path: &Path) -> std::io::Result<()> {
        self.0.remove_dir_all(path)
    }
    fn list(&self, path: &Path) -> std::io::Result<Vec<PathBuf>> {
        self.0.list(path)
    }
    fn sync_dir(&self, path: &Path) -> std::io::Result<()> {
        self.0.sync_dir(path)
    }
    fn free_bytes(&self, path: &Path) -> std::io::Result<u64> {
        self.0.free_bytes(path)
    }
}

impl File for LyingFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> std::io::Result<usize> {
        self.0.read_at(buf, position)
    }
    fn write_all_at(&self, slices: &[&[u8]], position: u64) -> std::io::Result<()> {
        self.0.write_all_at(slices, position)
    }
    fn sync_data(&self) -> std::io::Result<()> {
        Ok(())
    }
    fn set_len(&self, len: u64) -> std::io::Result<()> {
        self.0.set_len(len)
    }
    fn len(&self) -> std::io::Result<u64> {
        self.0.len()
    }
}

/// Tests the checker itself: it must fail a run in which disks lose synced writes.
#[test]
fn the_fault_checker_detects_disks_that_lose_synced_writes() {
    let power = |at_ms| (at_ms, Fault::KillAll { for_ms: 100 });
    let told = run(77, vec![power(700), power(1_700)], Some(|disk| Arc::new(Lying(disk))));
    let told = told.expect_err("acknowledged records are gone, or the nodes know it themselves");
    assert!(["lost", "does not start", "not ", "panicked"].iter().any(|word| told.contains(word)), "{told}");
}

fn asked(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |value| value.parse().expect("a number"))
}

#[test]
#[ignore = "one seed, by SIM_SEED"]
fn one_seed_of_network_and_disk_faults_keeps_client_guarantees() {
    let seed = asked("SIM_SEED", 1);
    let result = run(seed, plan(seed), None);
    let summary = result.unwrap_or_else(|text| panic!("{text}"));
    writeln!(std::io::stderr(), "seed {seed}: {summary}").unwrap();
}

/// Runs SIM_COUNT seeds from SIM_FROM, SIM_JOBS at a time. Prints them first, because a node can abort the process.
#[test]
#[ignore = "many seeds, by scripts/sim.sh --real"]
fn many_seeds_of_network_and_disk_faults_keep_client_guarantees() {
    let (from, count, jobs) = (asked("SIM_FROM", 0), asked("SIM_COUNT", 10), asked("SIM_JOBS", 3).max(1));
    let seeds: Vec<u64> = (from..from + count).collect();
    let (mut failed, mut slow) = (Vec::new(), Vec::new());
    for some in seeds.chunks(jobs as usize) {
        writeln!(std::io::stderr(), "seeds {some:?}").unwrap();
        for (seed, result) in run_all(some) {
            match result {
                Ok(summary) => writeln!(std::io::stderr(), "seed {seed}: {summary}").unwrap(),
                Err(text) if text.contains(TOO_SLOW) => {
                    writeln!(std::io::stderr(), "{text}").unwrap();
                    slow.push(seed);
                }
                Err(text) => {
                    writeln!(std::io::stderr(), "{text}\nseed {seed} FAILED").unwrap();
                    failed.push(seed);
                }
            }
        }
    }
    if !slow.is_empty() {
        writeln!(
            std::io::stderr(),
            "{} of {count} seeds prove nothing, the machine was too slow: {slow:?}",
            slow.len()
        )
        .unwrap();
    }
    assert!(failed.is_empty(), "{} of {count} seeds failed: {failed:?}", failed.len());
}

//! Applies the log of every sample to its checkpoint. A change of any rule for old entries changes a line of
//! `applied.txt`, and would make a new node differ from an old one with the same log.

use super::*;
use crate::disk::RealDisk;
use crate::log::checkpoint::recovery;
use crate::log::offline::DataDir;
use crate::log::raft::log_hash::LogHash;
use crate::segments::Checkpoint;
use crate::state::command::Entry;
use crate::types::LogIndex;

fn data_directories(folder: &Path) -> Vec<PathBuf> {
    if folder.join("node.json").exists() {
        return vec![folder.to_owned()];
    }
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.is_dir()).flat_map(|path| data_directories(&path)).collect()
}

fn digest(machine: &Machine) -> String {
    format!("{:.16}", blake3::hash(&machine.to_bytes_in(15)).to_hex())
}

/// Returns the level, the last index and the log's hash; then the state's, before and after a rise to level 5.
fn applied(path: &Path) -> String {
    let (disk, topics) = (RealDisk::default(), path.join("topics"));
    let checkpoint = Checkpoint::read(&disk, &topics).unwrap();
    let mut hash = LogHash::of(checkpoint.as_ref());
    let (mut machine, _) = recovery::load(checkpoint).unwrap().unwrap_or_default();
    for frame in DataDir::read(&disk, path, &topics).unwrap().frames().flat_map(Result::unwrap) {
        let entry: RaftEntry = types::decode(frame.index, frame.term, frame.payload).unwrap();
        match &entry.payload {
            EntryPayload::Normal(proposal) => drop(machine.apply(frame.index, frame.term, proposal.entry())),
            EntryPayload::Blank | EntryPayload::Membership(_) => drop(machine.apply_blank(frame.index, frame.term)),
        }
        hash.add(&entry);
    }
    let ((index, term), level, before) = (machine.applied().unwrap(), machine.feature_level(), digest(&machine));
    let rise = Entry { now_ms: 1_900_000_000_000, command: Command::RaiseFeatureLevel(FeatureLevel::STANDBY) };
    machine.apply(LogIndex(index.0 + 1), term, &rise);
    format!("{level} {} {:016x} {before} {}", index.0, hash.mark().unwrap().hash, digest(&machine))
}

#[test]
fn the_log_of_every_sample_gives_the_recorded_state() {
    let mut all = data_directories(Path::new(SAMPLES));
    all.sort();
    let line = |path: &PathBuf| format!("{} {}\n", path.strip_prefix(SAMPLES).unwrap().display(), applied(path));
    let found = String::from_iter(all.iter().map(line));
    assert!(found == include_str!("applied.txt"), "applied.txt differs from:\n{found}");
}

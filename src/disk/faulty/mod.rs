//! An in-memory disk that loses unsynced data. It is only for tests and the simulation.
//!
//! [`FaultyDisk::crash`] simulates a power failure:
//!
//! - Each 4 KiB page of a file is left in any state between the last sync and the last write. Unsynced writes can thus
//!   be dropped, reordered, or torn at any byte.
//! - Any prefix of the unsynced changes to file names survives. A new directory is durable at once.
//!
//! A failed sync loses its writes permanently, although they stay readable. Linux does the same, because it marks the
//! pages clean.
//!
//! All randomness comes from the seed, so the same seed and order of calls give the same result.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::{Disk, File};

mod content;
mod names;

use content::{Change, Node, Random};
use names::{NameChange, Unsynced, moved_path};

/// An in-memory disk with injectable faults. Clones share their state.
#[derive(Clone, Debug)]
pub struct FaultyDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    random: Random,
    /// Set by a crash. Existing handles then return only errors.
    dead: bool,
    dirs: BTreeSet<PathBuf>,
    /// The file names that callers see.
    names: BTreeMap<PathBuf, u64>,
    /// The file names that survive any crash. A crash applies a prefix of `name_changes` to them.
    durable_names: BTreeMap<PathBuf, u64>,
    name_changes: Unsynced,
    nodes: BTreeMap<u64, Node>,
    next_node: u64,
    capacity_bytes: u64,
    /// Countdowns to the injected faults. The call that takes one to zero fails. `None` injects no fault.
    fail_sync_in: Option<u32>,
    fail_read_in: Option<u32>,
    cut_power_in: Option<u32>,
    syncs: u64,
    write_back_bytes: u64,
    written_through_bytes: u64,
}

#[derive(Debug)]
struct FaultyFile {
    state: Arc<Mutex<State>>,
    node: u64,
    /// The `sync_errors` of the node that this handle has reported.
    sync_errors_reported: AtomicU64,
}

impl FaultyDisk {
    /// Creates an empty disk. `seed` determines what its crashes lose.
    pub fn new(seed: u64) -> Self {
        let state = State {
            random: Random(seed),
            dead: false,
            dirs: BTreeSet::from([PathBuf::from("/")]),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            name_changes: Unsynced::default(),
            nodes: BTreeMap::new(),
            next_node: 0,
            capacity_bytes: u64::MAX,
            fail_sync_in: None,
            fail_read_in: None,
            cut_power_in: None,
            syncs: 0,
            write_back_bytes: 0,
            written_through_bytes: 0,
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Simulates a power failure, and returns a disk with what survived. This disk and its open files return only
    /// errors afterwards.
    pub fn crash(&self) -> Self {
        let mut state = self.state.lock();
        state.dead = true;
        let mut names = state.durable_names.clone();
        let changes = state.name_changes.take();
        let kept = state.random.up_to(changes.len());
        changes[..kept].iter().for_each(|(_, change)| change.apply(&mut names));
        let survivors = Self::new(state.random.draw());
        let mut after = survivors.state.lock();
        after.dirs = state.dirs.clone();
        for (_, lost) in changes[kept..].iter().rev() {
            if let NameChange::RenameDir(from, to) = lost {
                after.dirs = after.dirs.iter().map(|dir| moved_path(dir, to, from)).collect();
            }
        }
        after.next_node = state.next_node;
        for (path, id) in names {
            after.nodes.entry(id).or_insert_with(|| {
                let content = state.nodes[&id].clone().after_crash(&mut state.random);
                Node { durable: content.clone(), current: content, ..Node::default() }
            });
            // If a file's removal is lost, its directories still exist too.
            after.dirs.extend(path.ancestors().skip(1).map(Path::to_owned));
            after.names.insert(path, id);
        }
        after.durable_names = after.names.clone();
        after.capacity_bytes = state.capacity_bytes;
        drop(after);
        survivors
    }

    /// Makes the `count`-th following sync of a file or directory fail with an I/O error. 1 means the next one.
    pub fn fail_sync_in(&self, count: u32) {
        self.state.lock().fail_sync_in = Some(count);
    }

    /// Makes the `count`-th following read fail with an I/O error. 1 means the next one.
    pub fn fail_read_in(&self, count: u32) {
        self.state.lock().fail_read_in = Some(count);
    }

    /// Cuts the power at the `count`-th following write, sync, creation, rename or removal. A write still reaches the
    /// cache. The other calls fail without any effect. Call [`Self::crash`] afterwards.
    pub fn cut_power_in(&self, count: u32) {
        self.state.lock().cut_power_in = Some(count);
    }

    /// Limits the total size of all files. A write beyond the limit fails with `StorageFull`.
    pub fn set_capacity(&self, bytes: u64) {
        self.state.lock().capacity_bytes = bytes;
    }

    /// Flips the bits of `mask` in one durable byte, to simulate a media error.
    ///
    /// # Panics
    /// If there is no such file or byte.
    pub fn damage(&self, path: &Path, position: u64, mask: u8) {
        let mut state = self.state.lock();
        let id = state.names[path];
        let node = state.nodes.get_mut(&id).expect("a named file has a node");
        let at = usize::try_from(position).expect("positions of files in memory fit");
        node.durable[at] ^= mask;
        node.current[at] ^= mask;
    }

    /// Returns the number of successful syncs.
    pub fn syncs(&self) -> u64 {
        self.state.lock().syncs
    }

    /// Returns the bytes for which [`File::begin_write_back`] was called.
    pub fn write_back_bytes(&self) -> u64 {
        self.state.lock().write_back_bytes
    }

    /// Returns the bytes that were passed to [`File::write_through_at`].
    pub fn written_through_bytes(&self) -> u64 {
        self.state.lock().written_through_bytes
    }
}

impl State {
    fn alive(&mut self) -> io::Result<&mut Self> {
        if self.dead { Err(io::Error::other("the machine has crashed")) } else { Ok(self) }
    }

    /// Counts one modifying call towards the injected power failure. Returns an error if the power is off.
    fn powered(&mut self) -> io::Result<()> {
        self.dead |= Self::strikes(&mut self.cut_power_in);
        self.alive().map(|_| ())
    }

    fn change_name(&mut self, change: NameChange) -> io::Result<()> {
        self.powered()?;
        change.apply(&mut self.names);
        self.name_changes.push(change);
        Ok(())
    }

    fn free_bytes(&self) -> u64 {
        let named: BTreeSet<&u64> = self.names.values().collect();
        self.capacity_bytes.saturating_sub(named.into_iter().map(|id| self.nodes[id].current.len() as u64).sum())
    }

    /// Decrements `counter`, and returns whether its fault is due.
    fn strikes(counter: &mut Option<u32>) -> bool {
        let Some(left) = counter else {
            return false;
        };
        *left = left.saturating_sub(1);
        let now = *left == 0;
        if now {
            *counter = None;
        }
        now
    }
}

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn File>> {
        let mut state = self.state.lock();
        let state = state.alive()?;
        let node = match state.names.get(path) {
            Some(id) => *id,
            None if create => {
                if !path.parent().is_some_and(|dir| state.dirs.contains(dir)) {
                    return Err(io::ErrorKind::NotFound.into());
                }
                let id = state.next_node;
                state.next_node += 1;
                state.nodes.insert(id, Node::default());
                state.change_name(NameChange::Create(path.to_owned(), id))?;
                id
            }
            None => return Err(io::ErrorKind::NotFound.into()),
        };
        let sync_errors_reported = AtomicU64::new(state.nodes[&node].sync_errors);
        Ok(Arc::new(FaultyFile { state: Arc::clone(&self.state), node, sync_errors_reported }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let state = state.alive()?;
        state.dirs.extend(path.ancestors().map(Path::to_owned));
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let state = state.alive()?;
        if state.dirs.contains(from) {
            if state.dirs.contains(to) || state.names.contains_key(to) {
                return Err(io::ErrorKind::DirectoryNotEmpty.into());
            }
            state.change_name(NameChange::RenameDir(from.to_owned(), to.to_owned()))?;
            state.dirs = state.dirs.iter().map(|dir| moved_path(dir, from, to)).collect();
            return Ok(());
        }
        if !state.names.contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.change_name(NameChange::Rename(from.to_owned(), to.to_owned()))
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let id = *state.alive()?.names.get(from).ok_or(io::ErrorKind::NotFound)?;
        state.change_name(NameChange::Create(to.to_owned(), id))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let state = state.alive()?;
        if !state.names.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.change_name(NameChange::Remove(path.to_owned()))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let state = state.alive()?;
        if !state.dirs.contains(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let files: Vec<PathBuf> = state.names.keys().filter(|name| name.starts_with(path)).cloned().collect();
        for file in files {
            state.change_name(NameChange::Remove(file))?;
        }
        state.dirs.retain(|dir| !dir.starts_with(path));
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut state = self.state.lock();
        let state = state.alive()?;
        if !state.dirs.contains(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        // Paths are ordered by their components, so those below a directory follow it.
        let is_below = |name: &&PathBuf| name.starts_with(path);
        let files = state.names.range(path.to_owned()..).map(|(name, _)| name).take_while(is_below);
        let mut names: Vec<PathBuf> = files
            .chain(state.dirs.range(path.to_owned()..).take_while(is_below))
            .filter(|name| name.parent() == Some(path))
            .filter_map(|name| name.file_name().map(PathBuf::from))
            .collect();
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let state = state.alive()?;
        if !state.dirs.contains(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.powered()?;
        if State::strikes(&mut state.fail_sync_in) {
            return Err(io::Error::other("injected sync error"));
        }
        state.syncs += 1;
        state.name_changes.sync(path, &mut state.durable_names);
        Ok(())
    }

    fn free_bytes(&self, _path: &Path) -> io::Result<u64> {
        Ok(self.state.lock().alive()?.free_bytes())
    }
}

impl FaultyFile {
    fn with<T>(&self, work: impl FnOnce(&mut Node) -> T) -> io::Result<T> {
        let mut state = self.state.lock();
        let node = state.alive()?.nodes.get_mut(&self.node).expect("nodes are never removed");
        Ok(work(node))
    }

    fn change(&self, change: Change) -> io::Result<()> {
        self.with(|node| {
            change.apply(&mut node.current);
            node.unsynced.push(change);
        })?;
        self.state.lock().powered()
    }
}

impl File for FaultyFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        if State::strikes(&mut self.state.lock().alive()?.fail_read_in) {
            return Err(io::Error::other("injected read error"));
        }
        self.with(|node| {
            let from = usize::try_from(position).unwrap_or(usize::MAX).min(node.current.len());
            let count = buf.len().min(node.current.len() - from);
            buf[..count].copy_from_slice(&node.current[from..from + count]);
            count
        })
    }

    fn write_all_at(&self, slices: &[&[u8]], position: u64) -> io::Result<()> {
        let mut bytes = slices.concat();
        let at = usize::try_from(position).map_err(io::Error::other)?;
        let writable = {
            let mut state = self.state.lock();
            let state = state.alive()?;
            let own = state.nodes[&self.node].current.len();
            // Adding up all files at every write takes quadratic time.
            let free = if state.capacity_bytes == u64::MAX { u64::MAX } else { state.free_bytes() };
            usize::try_from(free).unwrap_or(usize::MAX).saturating_add(own).saturating_sub(at)
        };
        // A full disk writes the part that fits, as pwrite does.
        let full = bytes.len() > writable;
        bytes.truncate(writable);
        self.change(Change::Write(at, bytes))?;
        if full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn write_through_at(&self, slices: &[&[u8]], position: u64) -> io::Result<()> {
        self.state.lock().written_through_bytes += slices.iter().map(|slice| slice.len() as u64).sum::<u64>();
        self.write_all_at(slices, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        let state = state.alive()?;
        state.powered()?;
        let failed = State::strikes(&mut state.fail_sync_in);
        let node = state.nodes.get_mut(&self.node).expect("nodes are never removed");
        let changes = std::mem::take(&mut node.unsynced);
        if failed {
            node.sync_errors += 1;
        } else {
            changes.iter().for_each(|change| change.apply(&mut node.durable));
        }
        if self.sync_errors_reported.swap(node.sync_errors, Ordering::Relaxed) != node.sync_errors {
            return Err(io::Error::other("injected sync error"));
        }
        state.syncs += 1;
        Ok(())
    }

    fn begin_write_back(&self, _position: u64, len: u64) {
        self.state.lock().write_back_bytes += len;
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(Change::SetLen(usize::try_from(len).map_err(io::Error::other)?))
    }

    fn links(&self) -> io::Result<u64> {
        Ok(self.state.lock().alive()?.names.values().filter(|id| **id == self.node).count() as u64)
    }

    fn len(&self) -> io::Result<u64> {
        self.with(|node| node.current.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::content::PAGE_BYTES;
    use super::*;

    fn content(disk: &FaultyDisk, path: &str) -> Option<Vec<u8>> {
        let file = disk.open(Path::new(path), false).ok()?;
        let mut bytes = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
        file.read_at(&mut bytes, 0).unwrap();
        Some(bytes)
    }

    #[test]
    fn synced_bytes_survive_every_simulated_disk_crash() {
        for seed in 0..200 {
            let disk = FaultyDisk::new(seed);
            let file = disk.open(Path::new("/f"), true).unwrap();
            file.write_all_at(&[&[1; 10_000]], 0).unwrap();
            file.sync_data().unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            file.write_all_at(&[&[2; 10_000]], 10_000).unwrap();
            let after = content(&disk.crash(), "/f").unwrap();
            assert_eq!(&after[..10_000], &[1; 10_000], "seed {seed}");
            assert!(file.sync_data().is_err(), "a crashed machine answers nothing");
        }
    }

    #[test]
    fn a_simulated_disk_crash_drops_keeps_reorders_or_tears_unsynced_writes() {
        let (mut dropped, mut kept, mut reordered, mut torn) = (0, 0, 0, 0);
        for seed in 0..500 {
            let disk = FaultyDisk::new(seed);
            let file = disk.open(Path::new("/f"), true).unwrap();
            file.write_all_at(&[&[9; 2 * PAGE_BYTES]], 0).unwrap();
            file.sync_data().unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            file.write_all_at(&[&[1; PAGE_BYTES]], 0).unwrap();
            file.write_all_at(&[&[2; PAGE_BYTES]], PAGE_BYTES as u64).unwrap();
            let after = content(&disk.crash(), "/f").unwrap();
            let (first, second) = after.split_at(PAGE_BYTES);
            dropped += usize::from(first == [9; PAGE_BYTES] && second == [9; PAGE_BYTES]);
            kept += usize::from(first == [1; PAGE_BYTES] && second == [2; PAGE_BYTES]);
            reordered += usize::from(first == [9; PAGE_BYTES] && second == [2; PAGE_BYTES]);
            torn += usize::from(first.contains(&1) && first.contains(&9));
        }
        assert!(dropped > 20 && kept > 20 && reordered > 5 && torn > 5, "{dropped} {kept} {reordered} {torn}");
    }

    #[test]
    fn the_simulated_disk_may_lose_a_rename_until_its_directory_is_synced() {
        let mut lost = 0;
        for seed in 0..50 {
            let disk = FaultyDisk::new(seed);
            let file = disk.open(Path::new("/a"), true).unwrap();
            file.write_all_at(&[b"x"], 0).unwrap();
            file.sync_data().unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            disk.rename(Path::new("/a"), Path::new("/b")).unwrap();
            let after = disk.crash();
            let found = (content(&after, "/a").is_some(), content(&after, "/b").is_some());
            assert!(found.0 != found.1, "a rename is atomic");
            lost += usize::from(found.0);
        }
        assert!(0 < lost && lost < 50);
    }

    #[test]
    fn a_directory_rename_is_atomic_across_a_simulated_disk_crash() {
        let mut lost = 0;
        for seed in 0..50 {
            let disk = FaultyDisk::new(seed);
            disk.create_dir_all(Path::new("/old")).unwrap();
            for name in ["/old/a", "/old/b"] {
                disk.open(Path::new(name), true).unwrap();
            }
            disk.sync_dir(Path::new("/old")).unwrap();
            disk.rename(Path::new("/old"), Path::new("/new")).unwrap();
            assert_eq!(disk.list(Path::new("/")).unwrap(), [PathBuf::from("new")]);
            if seed % 2 == 0 {
                disk.sync_dir(Path::new("/")).unwrap();
            }
            let after = disk.crash();
            let found = ["/old/a", "/old/b", "/new/a", "/new/b"].map(|path| content(&after, path).is_some());
            assert!(found == [true, true, false, false] || found == [false, false, true, true], "{found:?}");
            assert!(!found[0] || seed % 2 == 1, "a synced rename survives");
            lost += usize::from(found[0]);
        }
        assert!(0 < lost && lost < 25);
    }

    #[test]
    fn a_simulated_disk_crash_is_deterministic_for_a_seed() {
        let run = || {
            let disk = FaultyDisk::new(42);
            let file = disk.open(Path::new("/f"), true).unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            for n in 0..20_u8 {
                file.write_all_at(&[&[n; 3000]], u64::from(n) * 2000).unwrap();
            }
            content(&disk.crash(), "/f")
        };
        assert_eq!(run(), run());
    }

    #[test]
    fn after_a_failed_sync_the_simulated_disk_serves_writes_that_a_crash_loses() {
        let disk = FaultyDisk::new(1);
        let file = disk.open(Path::new("/f"), true).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        file.write_all_at(&[b"abc"], 0).unwrap();
        disk.fail_sync_in(1);
        assert!(file.sync_data().is_err());
        file.sync_data().unwrap();
        assert_eq!(content(&disk, "/f").unwrap(), b"abc");
        assert_eq!(content(&disk.crash(), "/f").unwrap(), b"");
    }

    #[test]
    fn a_full_simulated_disk_writes_what_fits_and_returns_storage_full() {
        let disk = FaultyDisk::new(1);
        disk.set_capacity(5);
        let file = disk.open(Path::new("/f"), true).unwrap();
        assert_eq!(file.write_all_at(&[b"abcdefgh"], 0).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(content(&disk, "/f").unwrap(), b"abcde");
        assert_eq!(disk.free_bytes(Path::new("/")).unwrap(), 0);
        disk.fail_read_in(1);
        assert!(file.read_at(&mut [0], 0).is_err());
        assert_eq!(file.read_at(&mut [0], 0).unwrap(), 1);
    }

    #[test]
    fn a_directory_renamed_to_a_removed_ones_name_keeps_its_files_after_a_simulated_crash() {
        for seed in 0..40 {
            let disk = FaultyDisk::new(seed);
            for (dir, content) in [("/d/kept", b"kept"), ("/d/name", b"gone")] {
                disk.create_dir_all(Path::new(dir)).unwrap();
                let file = disk.open(&Path::new(dir).join("f"), true).unwrap();
                file.write_all_at(&[content], 0).unwrap();
                file.sync_data().unwrap();
                disk.sync_dir(Path::new(dir)).unwrap();
            }
            disk.sync_dir(Path::new("/d")).unwrap();
            disk.remove_dir_all(Path::new("/d/name")).unwrap();
            disk.rename(Path::new("/d/kept"), Path::new("/d/name")).unwrap();
            disk.sync_dir(Path::new("/d")).unwrap();
            let survivor = disk.crash();
            let file = survivor.open(Path::new("/d/name/f"), false).expect("it is durable under its new name");
            let mut content = [0; 4];
            file.read_at(&mut content, 0).unwrap();
            assert_eq!(&content, b"kept");
            assert!(survivor.open(Path::new("/d/kept/f"), false).is_err());
        }
    }
}

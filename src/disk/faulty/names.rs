//! Changes to file names, which a crash can lose until their directory is synced.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug)]
pub(super) enum NameChange {
    Create(PathBuf, u64),
    Rename(PathBuf, PathBuf),
    /// Renames a directory with its contents.
    RenameDir(PathBuf, PathBuf),
    Remove(PathBuf),
}

impl NameChange {
    pub fn apply(&self, names: &mut BTreeMap<PathBuf, u64>) {
        match self {
            Self::Create(path, id) => {
                names.insert(path.clone(), *id);
            }
            Self::Rename(from, to) => {
                if let Some(id) = names.remove(from) {
                    names.insert(to.clone(), id);
                }
            }
            Self::RenameDir(from, to) => {
                // A directory that had the name before was removed, with all that was in it.
                names.retain(|name, _| !name.starts_with(to));
                let moved: Vec<PathBuf> = names.keys().filter(|name| name.starts_with(from)).cloned().collect();
                for name in moved {
                    let id = names.remove(&name).expect("just listed");
                    names.insert(moved_path(&name, from, to), id);
                }
            }
            Self::Remove(path) => {
                names.remove(path);
            }
        }
    }

    fn dir(&self) -> Option<&Path> {
        match self {
            Self::Create(path, _) | Self::Rename(_, path) | Self::RenameDir(_, path) | Self::Remove(path) => {
                path.parent()
            }
        }
    }

    /// Returns this change with its paths adjusted for a renamed directory.
    fn moved(self, from: &Path, to: &Path) -> Self {
        match self {
            Self::Create(path, id) => Self::Create(moved_path(&path, from, to), id),
            Self::Rename(a, b) => Self::Rename(moved_path(&a, from, to), moved_path(&b, from, to)),
            Self::RenameDir(a, b) => Self::RenameDir(moved_path(&a, from, to), moved_path(&b, from, to)),
            Self::Remove(path) => Self::Remove(moved_path(&path, from, to)),
        }
    }
}

pub(super) fn moved_path(path: &Path, from: &Path, to: &Path) -> PathBuf {
    match path.strip_prefix(from) {
        Ok(rest) if rest.as_os_str().is_empty() => to.to_owned(),
        Ok(rest) => to.join(rest),
        Err(_) => path.to_owned(),
    }
}

/// The unsynced changes by directory, so that a sync does not look at all. Their numbers give their order.
#[derive(Debug, Default)]
pub(super) struct Unsynced {
    by_dir: BTreeMap<Option<PathBuf>, Vec<(u64, NameChange)>>,
    next_number: u64,
}

impl Unsynced {
    pub fn push(&mut self, change: NameChange) {
        self.insert(self.next_number, change);
        self.next_number += 1;
    }

    fn insert(&mut self, number: u64, change: NameChange) {
        self.by_dir.entry(change.dir().map(Path::to_owned)).or_default().push((number, change));
    }

    /// Removes and returns all changes, in order.
    pub fn take(&mut self) -> Vec<(u64, NameChange)> {
        let mut all: Vec<_> = std::mem::take(&mut self.by_dir).into_values().flatten().collect();
        all.sort_by_key(|(number, _)| *number);
        all
    }

    /// Applies the changes of one directory to the durable names.
    pub fn sync(&mut self, dir: &Path, durable: &mut BTreeMap<PathBuf, u64>) {
        for (number, change) in self.by_dir.remove(&Some(dir.to_owned())).unwrap_or_default() {
            if let NameChange::RenameDir(from, to) = &change {
                // Earlier unsynced changes inside the directory move with it. Those inside the directory that had the
                // target name before are dropped.
                for (other, change) in self.take() {
                    if other > number {
                        self.insert(other, change);
                    } else if !change.dir().is_some_and(|dir| dir.starts_with(to)) {
                        self.insert(other, change.moved(from, to));
                    }
                }
            }
            change.apply(durable);
        }
    }
}

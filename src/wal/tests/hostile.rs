//! Tests log files that are damaged before they are opened or while they are read.
//!
//! The log must return what was written, or an error. It must never return another entry, or open without data that is
//! known to have been synced.

use std::sync::LazyLock;

use proptest::prelude::*;

use super::*;
use crate::testing::fuzz::{Damage, cases, damage, damaged, decay, held_by};
use crate::wal::format::{FileHeader, FrameHeader};

/// Entries that are written, ten with each sync.
const ENTRIES: u64 = 120;
/// Of these the last ten may be lost with their frames: nothing behind them says that they were synced.
const SURELY_SYNCED: u64 = ENTRIES - 10;
/// A window over a file, and the zeros and pieces that mend its end.
const HELD_MAX: usize = 8 << 20;

/// The files of a log.
static FILES: LazyLock<Vec<(PathBuf, Vec<u8>)>> = LazyLock::new(|| {
    let disk = FaultyDisk::new(1);
    let (wal, _) = open(&disk);
    wait(|done| wal.save_vote(Bytes::from_static(b"vote"), done)).unwrap();
    for start in (0..ENTRIES).step_by(10) {
        append(&wal, start..start + 10).unwrap();
    }
    wal.close();
    let content = |name: PathBuf| {
        let path = Path::new(DIR).join(name);
        let file = disk.open(&path, false).unwrap();
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_at(&mut bytes, 0).unwrap();
        (path, bytes)
    };
    let files: Vec<_> = names(&disk, Path::new(DIR)).into_iter().map(content).collect();
    assert!(files.len() > 1, "sealed ones too");
    files
});

/// A disk with these files, of which one is damaged.
fn disk_with(which: usize, damage: &[Damage]) -> FaultyDisk {
    let disk = FaultyDisk::new(1);
    disk.create_dir_all(Path::new(DIR)).unwrap();
    for (at, (path, good)) in FILES.iter().enumerate() {
        let bytes = if at == which { damaged(good, damage) } else { good.clone() };
        disk.open(path, true).unwrap().write_all_at(&[&bytes], 0).unwrap();
    }
    disk
}

/// What is there is as it was written; how far it goes.
fn check(wal: &Wal, recovered: &Recovered) -> u64 {
    let Some((last, _)) = recovered.last else { return 0 };
    assert_eq!(recovered.first, Some(LogIndex(0)));
    assert!(last.0 < ENTRIES);
    assert_stored(wal, 0..last.0 + 1);
    last.0 + 1
}

proptest! {
    #![proptest_config(cases(150))]

    #[test]
    fn a_wal_with_changed_bytes_opens_with_all_synced_entries_or_is_refused(
        which in any::<prop::sample::Index>(),
        damage in decay(),
    ) {
        let which = which.index(FILES.len());
        let disk = disk_with(which, &damage);
        let path = &FILES[which].0;
        let (_, held) = held_by(|| dump(&disk, path).map(|dump| dump.to_string()));
        prop_assert!(held < HELD_MAX, "{held}");
        let (opened, held) = held_by(|| Wal::open(Arc::new(disk), options()));
        prop_assert!(held < HELD_MAX, "{held}");
        if let Ok((wal, recovered)) = opened {
            prop_assert_eq!(recovered.vote.as_deref(), Some(&b"vote"[..]));
            prop_assert!(check(&wal, &recovered) >= SURELY_SYNCED, "{recovered:?}");
        }
    }

    #[test]
    fn a_damaged_wal_never_returns_an_entry_that_was_not_written(
        which in any::<prop::sample::Index>(),
        damage in damage(),
    ) {
        let disk = disk_with(which.index(FILES.len()), &damage);
        let (opened, held) = held_by(|| Wal::open(Arc::new(disk), options()));
        prop_assert!(held < HELD_MAX, "{held}");
        if let Ok((wal, recovered)) = opened {
            check(&wal, &recovered);
        }
    }

    #[test]
    fn entries_damaged_while_the_wal_is_open_are_never_returned(
        which in any::<prop::sample::Index>(),
        damage in decay(),
    ) {
        let disk = disk_with(usize::MAX, &[]);
        let (wal, _) = Wal::open(Arc::new(disk.clone()), options()).unwrap();
        let (path, good) = &FILES[which.index(FILES.len())];
        disk.open(path, false).unwrap().write_all_at(&[&damaged(good, &damage)], 0).unwrap();
        for from in (0..ENTRIES).step_by(7) {
            let (read, held) = held_by(|| wal.read(LogIndex(from), LogIndex(ENTRIES), 4_000));
            prop_assert!(held < HELD_MAX, "{held}");
            for (stored, index) in read.into_iter().flatten().zip(from..) {
                prop_assert_eq!((stored.index, stored.payload), (LogIndex(index), payload(index)));
            }
        }
    }

    #[test]
    fn random_bytes_are_rejected_as_wal_headers(
        bytes in prop::collection::vec(any::<u8>(), 0..200),
        salt in any::<u64>(),
    ) {
        prop_assert_eq!(FrameHeader::decode(&bytes, salt, 4_096), None);
        prop_assert!(FileHeader::decode(&bytes).is_err());
        let framed = [&b"KFRM"[..], &bytes].concat();
        prop_assert_eq!(FrameHeader::decode(&framed, salt, 4_096), None);
    }
}

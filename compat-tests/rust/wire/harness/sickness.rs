//! Makes a running node sick: its disk hangs, or its process gets little CPU time.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{Machine, Signal};

/// Builds `hang.c` in `dir`, and returns the library for `LD_PRELOAD`.
pub(super) fn hanging_library(dir: &Path) -> PathBuf {
    let source = dir.join("hang.c");
    let library = dir.join("hang.so");
    std::fs::write(&source, include_str!("hang.c")).unwrap();
    let built = Command::new("cc")
        .args(["-std=gnu23", "-shared", "-fPIC", "-o"])
        .args([&library, &source])
        .arg("-ldl")
        .status();
    assert!(built.expect("a C compiler is installed").success());
    library
}

/// A disk hangs until this is dropped.
#[must_use]
pub struct HungDisk(PathBuf);

impl Drop for HungDisk {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).unwrap();
    }
}

impl Machine {
    /// Makes every call for the data directory wait. The node must be one of `Cluster::start_hangable`.
    pub fn hang_disk(&self) -> HungDisk {
        let flag = self.data_dir.with_extension("hang");
        std::fs::write(&flag, "").unwrap();
        HungDisk(flag)
    }

    /// Runs `work` while the node's process runs for only 20 ms of every 200.
    pub fn while_starved<T>(&self, work: impl FnOnce() -> T) -> T {
        /// Ends the starving, also after a panic.
        struct End<'a>(&'a AtomicBool);
        impl Drop for End<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    self.signal(Signal::STOP);
                    std::thread::sleep(Duration::from_millis(180));
                    self.signal(Signal::CONT);
                    std::thread::sleep(Duration::from_millis(20));
                }
            });
            let _end = End(&is_over);
            work()
        })
    }
}

//! Finds how much more memory this process may use, given the host's memory and cgroup (v1 or v2) limits. Linux only.

use std::path::{Path, PathBuf};

/// Bytes that can still be allocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Memory {
    /// Unused, or used for file cache that the kernel can reclaim.
    pub(super) available: u64,
    /// Unused.
    pub(super) free: u64,
    /// Including what is in use.
    pub(super) limit: u64,
}

/// The names that one cgroup version has for its memory figures.
struct Version {
    limit: &'static str,
    usage: &'static str,
    /// Keys of `memory.stat`. They leave out tmpfs and shared memory, which cannot be dropped.
    file_cache: [&'static str; 2],
}

const STATISTICS: &str = "memory.stat";
const V1: Version = Version {
    limit: "memory.limit_in_bytes",
    usage: "memory.usage_in_bytes",
    file_cache: ["total_active_file", "total_inactive_file"],
};
const V2: Version =
    Version { limit: "memory.max", usage: "memory.current", file_cache: ["active_file", "inactive_file"] };

/// Returns the smallest figures among the host, this process's cgroup and the cgroups above it. `read` reads a file.
pub(super) fn remaining(read: impl Fn(&Path) -> Option<String>) -> Option<Memory> {
    let meminfo = read(Path::new("/proc/meminfo"))?;
    let bytes = |key| Some(value_of(&meminfo, key)?.saturating_mul(1024));
    let mut least = Memory { available: bytes("MemAvailable:")?, free: bytes("MemFree:")?, limit: bytes("MemTotal:")? };
    let cgroups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let mounts = read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
    for (version, mount_point, own) in mounts.lines().filter_map(|mount| own_cgroup(mount, &cgroups)) {
        let levels = own.ancestors().take_while(|level| level.starts_with(mount_point));
        for Memory { available, free, limit } in levels.filter_map(|level| below_limit(version, level, &read)) {
            least = Memory {
                available: least.available.min(available),
                free: least.free.min(free),
                limit: least.limit.min(limit),
            };
        }
    }
    Some(least)
}

/// Returns only the limit of [`remaining`]. It leaves out the cgroups' statistics, which are costly to read.
pub(super) fn limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    remaining(|path| if path.ends_with(STATISTICS) { None } else { read(path) }).map(|memory| memory.limit)
}

/// Returns the version, the mount point and the directory of this process's cgroup, if a line of `mountinfo` is a
/// cgroup mount that can have the memory controller.
fn own_cgroup<'a>(mount: &'a str, cgroups: &str) -> Option<(&'static Version, &'a Path, PathBuf)> {
    if !mount.contains("cgroup") {
        return None;
    }
    let (place, file_system) = mount.split_once(" - ")?;
    let mut place = place.split(' ').skip(3);
    let (root, mount_point) = (place.next()?, Path::new(place.next()?));
    let has = |list: &str, wanted: &str| list.split(',').any(|name| name == wanted);
    let (version, controller) = match file_system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => (&V2, ""),
        ["cgroup", _, options] if has(options, "memory") => (&V1, "memory"),
        _ => return None,
    };
    let own = cgroups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        has(controllers, controller).then_some(Path::new(path))
    })?;
    // A container may have only its own part of the hierarchy mounted.
    Some((version, mount_point, mount_point.join(own.strip_prefix(root).ok()?)))
}

/// Returns what is left of one cgroup's limit; None if the limit is absent or `max`.
fn below_limit(version: &Version, cgroup: &Path, read: impl Fn(&Path) -> Option<String>) -> Option<Memory> {
    let number = |name| read(&cgroup.join(name))?.trim().parse::<u64>().ok();
    let (limit, usage) = (number(version.limit)?, number(version.usage)?);
    let stat = read(&cgroup.join(STATISTICS)).unwrap_or_default();
    let cache = version.file_cache.iter().filter_map(|key| value_of(&stat, key)).sum();
    Some(Memory {
        available: limit.saturating_sub(usage.saturating_sub(cache)),
        free: limit.saturating_sub(usage),
        limit,
    })
}

/// Returns the number after `key` in lines of the form `key number`.
fn value_of(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' ')?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: (&str, &str) = ("/proc/meminfo", "MemTotal: 9000 kB\nMemFree:   1000 kB\nMemAvailable: 4000 kB\n");
    const V2_MOUNT: (&str, &str) =
        ("/proc/self/mountinfo", "30 1 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n");

    fn figures(files: &[(&str, &str)]) -> Option<(u64, u64, u64)> {
        let read = |path: &Path| files.iter().find(|file| Path::new(file.0) == path).map(|file| file.1.to_owned());
        assert_eq!(limit(read), remaining(read).map(|memory| memory.limit));
        remaining(read).map(|memory| (memory.available, memory.free, memory.limit))
    }

    #[test]
    fn memory_metrics_describe_the_host_without_a_cgroup_limit() {
        assert_eq!(figures(&[]), None);
        assert_eq!(figures(&[HOST]), Some((4_096_000, 1_024_000, 9_216_000)));
        let own = ("/proc/self/cgroup", "0::/\n");
        let unlimited = [HOST, V2_MOUNT, own, ("/cg/memory.max", "max\n"), ("/cg/memory.current", "5\n")];
        assert_eq!(figures(&unlimited), Some((4_096_000, 1_024_000, 9_216_000)));
    }

    #[test]
    fn memory_metrics_use_the_tightest_cgroup_v2_limit_and_count_file_cache_as_available() {
        let files = [
            HOST,
            V2_MOUNT,
            ("/proc/self/cgroup", "0::/pod/app\n"),
            ("/cg/pod/app/memory.max", "5000\n"),
            ("/cg/pod/app/memory.current", "600\n"),
            ("/cg/pod/memory.max", "1000\n"),
            ("/cg/pod/memory.current", "900\n"),
            ("/cg/pod/memory.stat", "anon 500\nfile 400\nshmem 70\ninactive_file 300\nactive_file 30\n"),
        ];
        assert_eq!(figures(&files), Some((430, 100, 1000)));
    }

    #[test]
    fn a_cgroup_v1_memory_limit_is_found_when_a_container_mounts_only_its_own_cgroup() {
        let mounts = "1 0 0:1 /docker/c /cg/cpu ro - cgroup cgroup rw,cpu\n\
                      2 0 0:2 /docker/c /cg/memory ro - cgroup cgroup rw,memory\n";
        let files = [
            HOST,
            ("/proc/self/mountinfo", mounts),
            ("/proc/self/cgroup", "5:cpu:/other\n4:memory:/docker/c\n0::/\n"),
            ("/cg/memory/memory.limit_in_bytes", "1000\n"),
            ("/cg/memory/memory.usage_in_bytes", "1010\n"),
            ("/cg/memory/memory.stat", "inactive_file 1\ntotal_inactive_file 200\ntotal_active_file 10\n"),
        ];
        assert_eq!(figures(&files), Some((200, 0, 1000)));
    }
}

//! Recognises Redpanda's node file, and waits for one that is still being copied into a container.

use std::path::Path;
use std::time::{Duration, Instant};

use super::properties::Findings;
use crate::config::{Choices, Origin, SettingValue, blanks, file};

/// The file with the cluster's properties, beside the node's.
pub(in crate::cli) const BOOTSTRAP_YAML: &str = ".bootstrap.yaml";
/// The first line of both files, if Testcontainers has written them.
const OF_TESTCONTAINERS: &str = "# Injected by testcontainers";
const COPIED_WITHIN: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Returns whether a line of a file begins with this text. A pipe is not read, because that would empty it.
fn has_line(path: &Path, start: &str) -> bool {
    path.is_file()
        && file::read_text(path).is_ok_and(|text| blanks::plain(&text).lines().any(|line| line.starts_with(start)))
}

/// Returns whether a file is Redpanda's. Entry scripts write it under any name.
pub(in crate::cli) fn is_node_file(path: &Path) -> bool {
    file::has_extension(path, &["yaml", "yml"]) || has_line(path, "redpanda:")
}

/// Marks a source as Redpanda's node file. Testcontainers creates all of a test's users from outside the container and
/// without a login, also after the superuser. So its file counts as one with `admin_api_require_auth: false`.
pub(in crate::cli) fn mark_as_node_file(source: &mut Choices, path: &Path) {
    source.origin = Origin::Redpanda;
    if has_line(path, OF_TESTCONTAINERS) {
        source.set.entry("katomic.admin.require.auth".to_owned()).or_insert(SettingValue::Flag(false));
    }
}

/// Testcontainers for Node.js starts the node first, and then copies the file with the published port. It relies on
/// the time that Redpanda's rpk takes to start.
pub(in crate::cli) fn await_testcontainers(node_file: &Path, findings: &mut Findings) {
    let (is_expected, began) = (has_line(&node_file.with_file_name(BOOTSTRAP_YAML), OF_TESTCONTAINERS), Instant::now());
    while is_expected && !has_line(node_file, OF_TESTCONTAINERS) {
        if began.elapsed() > COPIED_WITHIN {
            return findings.warn(BOOTSTRAP_YAML, "it is from Testcontainers, whose redpanda.yaml has not arrived");
        }
        std::thread::sleep(POLL_EVERY);
    }
}

//! Connects the status page to records and commits, where the node shows them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::security::Opened;
use super::upkeep::save;
use crate::admin::page::access::{Audience, Exposure};
use crate::config::settings::bytes;
use crate::config::{Config, Mode};
use crate::log::Log;
use crate::os::tasks::spawn_boxed;

/// Marks a data directory that was begun in a development mode. An upgraded or restored one lacks it.
const DEVELOPMENT_FILE: &str = "development";
const POLL: Duration = Duration::from_millis(200);

/// Returns what the configuration says of records. Call it before the log is opened.
pub(super) fn exposure(config: &Config, security: &Opened, data_dir: &Path) -> Arc<Exposure> {
    let has = |name| data_dir.join(name).exists();
    let is_new = !has("node.json") && !has("log");
    Arc::new(Exposure {
        setting: config.settings.page_records,
        is_secured: security.is_on() || security.settings.protects(),
        is_for_development: config.mode != Mode::Production && (is_new || has(DEVELOPMENT_FILE)),
    })
}

/// Marks a new directory, and from now on keeps commits while records are on.
pub(super) fn start(exposure: Arc<Exposure>, config: &Config, security: &Opened, log: Log) {
    let mark = config.data_dir.join(DEVELOPMENT_FILE);
    if exposure.is_for_development
        && !mark.exists()
        && let Err(error) = save(&mark, &true)
    {
        tracing::warn!(%error, "after a restart, the status page needs katomic.page.records to show records");
    }
    let (own, size) = (security.admin.own.clone(), bytes(config.settings.page_commits_bytes));
    let mut was_on = false;
    let mut follow = move || {
        let is_on = log.read(|machine| exposure.audience(&own, machine.configs())) != Audience::Off;
        if std::mem::replace(&mut was_on, is_on) != is_on {
            log.keep_commits(if is_on { size } else { 0 });
        }
    };
    follow();
    spawn_boxed(async move {
        loop {
            tokio::time::sleep(POLL).await;
            follow();
        }
    });
}

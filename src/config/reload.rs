//! Reloads the configuration of a running node, on SIGHUP or `POST /v1/config/reload`.
//!
//! - The sources and their precedence are the same as at start: flags and the environment override the file.
//! - If anything is invalid, nothing changes.
//! - Settings that can change at run time are applied ([`Settings::reloaded`]). Other changes are reported at every
//!   reload until the node restarts.

use std::sync::OnceLock;

use parking_lot::Mutex;

pub use super::settings::Changes;
use super::settings::Settings;
use super::{Config, ConfigError, logging};

/// Reads all sources again.
pub type Read = Box<dyn Fn() -> Result<Config, ConfigError> + Send + Sync>;

/// Passes the new settings to the running modules.
pub type TakeOver = Box<dyn Fn(&Settings, &Changes) + Send + Sync>;

/// What a reload did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reloaded {
    /// The changes that were applied.
    pub changed: Changes,
    /// The keys whose changes need a restart.
    pub needs_restart: Vec<&'static str>,
}

/// Why a reload changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReloadError {
    /// The node has not finished starting.
    #[error("this node is still replaying its log; ask again when it serves")]
    Starting,
    /// There is no configuration file, or it is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// The running configuration, and the means to reload it.
pub struct Reload {
    read: Read,
    running: Mutex<Config>,
    take_over: OnceLock<TakeOver>,
}

impl Reload {
    /// Creates the reloader for a node that was started with `running`.
    pub fn new(running: Config, read: Read) -> Self {
        Self { read, running: Mutex::new(running), take_over: OnceLock::new() }
    }

    /// Returns the settings that the node runs with, before the cluster's override them.
    pub(crate) fn settings(&self) -> Settings {
        self.running.lock().settings.clone()
    }

    /// Returns whether the node was started with one of Redpanda's command lines.
    pub(crate) fn is_redpanda_start(&self) -> bool {
        self.running.lock().is_redpanda_start
    }

    /// Enables reloads. Call it once, when the node has started.
    pub fn start(&self, take_over: TakeOver) {
        let first = self.take_over.set(take_over).is_ok();
        assert!(first, "reloads are enabled once");
    }

    /// Reloads the configuration, applies what can change, and logs the result. Blocks while the file is read.
    ///
    /// # Errors
    /// If the node is still starting or the configuration is invalid. Nothing has changed then.
    pub fn reload(&self) -> Result<Reloaded, ReloadError> {
        let result = self.read_and_apply();
        match &result {
            Ok(Reloaded { changed, needs_restart }) if needs_restart.is_empty() => {
                tracing::info!(?changed, "the configuration was read again");
            }
            Ok(Reloaded { changed, needs_restart }) => {
                let needs_restart = needs_restart.join(", ");
                tracing::warn!(?changed, needs_restart, "the configuration was read again; some of it needs a restart");
            }
            Err(error) => tracing::error!(%error, "the configuration was not reloaded: nothing has changed"),
        }
        result
    }

    fn read_and_apply(&self) -> Result<Reloaded, ReloadError> {
        let take_over = self.take_over.get().ok_or(ReloadError::Starting)?;
        let mut running = self.running.lock();
        let new = (self.read)()?;
        new.warn_of_traps();
        let mut settings = running.settings.reloaded(&new.settings);
        settings.others.at_start = running.settings.others.at_start.clone();
        let mut changed = running.settings.changes(&settings);
        let mut needs_restart = running.differing(&new);
        needs_restart.extend(settings.changes(&new.settings).into_keys());
        take_over(&settings, &changed);
        if running.log != new.log {
            logging::give(new.log.as_deref());
            changed.insert("log", new.log.clone());
        }
        (running.settings, running.log) = (settings, new.log);
        Ok(Reloaded { changed, needs_restart })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::Choices;
    use super::*;

    #[test]
    fn a_reload_applies_dynamic_settings_and_reports_those_that_need_a_restart() {
        let file = Arc::new(Mutex::new(""));
        let flags = || toml::from_str::<Choices>("[set]\n\"group.max.size\" = 7").expect("valid");
        let text = file.clone();
        let read = move || {
            let file =
                toml::from_str(*text.lock()).map_err(|error| ConfigError::bad("file", "", &error.to_string()))?;
            Config::resolve(&[file, flags()])
        };
        let reload = Reload::new(read().expect("valid"), Box::new(read));
        assert_eq!(reload.reload(), Err(ReloadError::Starting));
        let taken = Arc::new(Mutex::new(Vec::new()));
        let taking = taken.clone();
        reload.start(Box::new(move |settings, changes| {
            taking.lock().push((settings.slow_request_ms, settings.num_partitions, changes.len()));
        }));

        *file.lock() =
            "rack = \"r\"\n[set]\n\"katomic.slow.request.ms\" = 5\n\"num.partitions\" = 4\n\"group.max.size\" = 9";
        let result = reload.reload().expect("valid");
        assert_eq!(
            result.changed,
            [("katomic.slow.request.ms", Some("5".to_owned()))].into(),
            "a flag goes before the file"
        );
        assert_eq!(result.needs_restart, ["rack", "num.partitions"]);
        let again = reload.reload().expect("valid");
        assert_eq!((again.changed.len(), again.needs_restart), (0, result.needs_restart), "named until the restart");

        *file.lock() = "[set]\n\"katomic.slow.request.ms\" = 6\n\"num.partitions\" = 0";
        let error = reload.reload().expect_err("0 partitions").to_string();
        assert!(error.contains("num.partitions=0"), "{error}");
        *file.lock() = "";
        let result = reload.reload().expect("valid");
        assert_eq!((result.changed.len(), result.needs_restart.len()), (1, 0), "back to the default");
        assert_eq!(*taken.lock(), [(5, 1, 1), (5, 1, 0), (1_000, 1, 1)], "nothing of what had a mistake");
    }
}

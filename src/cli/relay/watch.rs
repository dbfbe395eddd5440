//! A thread that keeps asking the listed hosts what they are, so that a dead one delays no row.
//!
//! A former primary may stay up after another host was promoted. The relay would then stay with it, and see no rows.
//! That holds for a single host too, because its name or its proxy may lead to the new primary.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Relay;
use super::failure::Failure;
use super::postgres::{Postgres, hosts};
use crate::cli::output::warn;
use crate::types::relay::Cause;

/// For several hosts, and for one. Each question is a login, which PostgreSQL may log.
const ASK_EVERY: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(30));
const WARN_EVERY: Duration = Duration::from_secs(60);

/// When the last survey began, and the identity of the primary that it chose.
pub(super) struct Watch(Arc<Mutex<Option<(Instant, String)>>>);

impl Watch {
    pub fn start(relay: &Relay<'_>) -> Self {
        let (chosen, settings, name) = (Arc::new(Mutex::new(None)), relay.settings.clone(), relay.name.to_owned());
        let watch = Self(chosen.clone());
        let mut warned = None::<Instant>;
        let mut ask = move || {
            let began = Instant::now();
            // The relay's own attempts report a failure.
            let Ok(survey) = hosts::survey(&settings, &name) else { return };
            if !survey.uncopied.is_empty() && warned.is_none_or(|warned| warned.elapsed() >= WARN_EVERY) {
                survey.uncopied.iter().for_each(|warning| warn(warning));
                warned = Some(began);
            }
            *chosen.lock() = Some((began, survey.primary.facts.identity));
        };
        let pause = if relay.settings.host_count() > 1 { ASK_EVERY.0 } else { ASK_EVERY.1 };
        std::thread::spawn(move || {
            loop {
                ask();
                std::thread::sleep(pause);
            }
        });
        watch
    }

    /// Fails if another host has become the better primary since the relay has `connected`.
    pub fn check(&self, postgres: &Postgres, connected: Instant) -> Result<(), Failure> {
        match &*self.0.lock() {
            Some((asked, identity)) if *asked > connected && *identity != postgres.identity => {
                Err(Failure::Passing(Cause::Postgres, "another host has become the primary".to_owned()))
            }
            _ => Ok(()),
        }
    }
}

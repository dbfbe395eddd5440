//! The settings of one group, as in Kafka's `GroupConfig`.
//!
//! Most numbers take their default and their bounds from broker settings. A new value outside the bounds is refused. If
//! the bounds change later, the stored value stays, and the nearest bound is in effect.

mod reset;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::broker_table::DEAD_LETTER_PREFIX;
use super::{BROKER_SETTINGS, Setting, broker_setting, names};
pub(crate) use reset::OffsetReset;
pub(crate) use table::GROUP_SETTINGS;

pub(crate) const ACKS: &str = "katomic.share.acks";
pub(crate) const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
pub(crate) const DEAD_LETTER_COPY: &str = "errors.deadletterqueue.copy.record.enable";
const BACKOFF: &str = "katomic.share.retry.backoff.ms";
const CONSUMER_HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
const CONSUMER_SESSION: &str = "consumer.session.timeout.ms";
const DELIVERIES: &str = "share.delivery.count.limit";
const HEARTBEAT: &str = "share.heartbeat.interval.ms";
const ISOLATION: &str = "share.isolation.level";
const LOCK: &str = "share.record.lock.duration.ms";
const LOCKS: &str = "share.partition.max.record.locks";
const RENEW: &str = "share.renew.acknowledge.enable";
const RESET: &str = "share.auto.offset.reset";
const SESSION: &str = "share.session.timeout.ms";

/// The topic setting that lets a topic receive dead letters.
pub(crate) const DEAD_LETTERS_ENABLED: &str = "errors.deadletterqueue.group.enable";

/// The default back-off in an atomic group, where a job may be delivered without limit.
const ATOMIC_BACKOFF_MS: u64 = 1_000;

/// A group's own settings, as [`GroupDefaults::read`] returned them.
type Values = BTreeMap<String, String>;

/// The settings in effect for a share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShareSettings {
    pub reset: OffsetReset,
    /// Always true in an atomic group.
    pub reads_committed: bool,
    pub is_atomic: bool,
    pub may_renew: bool,
    pub lock_ms: u64,
    pub deliveries_max: u16,
    pub locks_max: u64,
    /// The wait after a record's first failure.
    pub backoff_ms: u64,
    pub session_timeout_ms: u64,
    pub heartbeat_interval_ms: u64,
}

/// The settings in effect for a group of the consumer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConsumerSettings {
    pub session_timeout_ms: u64,
    pub heartbeat_interval_ms: u64,
}

/// The broker settings in effect that give groups their defaults and limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupDefaults {
    consumer_heartbeat: Bounded,
    consumer_session: Bounded,
    deliveries: Bounded,
    heartbeat: Bounded,
    lock: Bounded,
    locks: Bounded,
    session: Bounded,
    members_max: usize,
    sessions_max: usize,
    letter_prefix: String,
}

/// A number's default, and the bounds of a group's own value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounded {
    default: u64,
    least: u64,
    most: u64,
}

impl Bounded {
    fn in_effect(self, own: Option<&String>) -> u64 {
        own.and_then(|own| own.parse().ok()).map_or(self.default, |own: u64| own.min(self.most).max(self.least))
    }
}

impl Default for GroupDefaults {
    fn default() -> Self {
        Self::new(|_| None)
    }
}

impl GroupDefaults {
    /// Takes the broker settings that were given, by name.
    ///
    /// Earlier releases accepted any values, so this cannot fail. An invalid value stands for the default, and a bound
    /// that was not given makes room for the values that were.
    pub fn new<'a>(given: impl Fn(&str) -> Option<&'a str>) -> Self {
        let default = |name: &str| broker_setting(name).and_then(|it| it.default).expect("the table has a default");
        let built_in = |name: &str| default(name).parse::<u64>().expect("the default is a number");
        let valid = |name: &str| broker_setting(name)?.read(given(name)?).ok()?.trim().parse::<u64>().ok();
        let number = |name: &str| valid(name).unwrap_or_else(|| built_in(name));
        let bounded = |name: &str| {
            let (default, [min, max]) = (number(&format!("group.{name}")), bound_names(name));
            let most = valid(&max).unwrap_or_else(|| built_in(&max).max(default));
            let least = valid(&min).unwrap_or_else(|| built_in(&min).min(default).min(most));
            Bounded { default, least, most: most.max(least) }
        };
        Self {
            consumer_heartbeat: bounded(CONSUMER_HEARTBEAT),
            consumer_session: bounded(CONSUMER_SESSION),
            deliveries: bounded(DELIVERIES),
            heartbeat: bounded(HEARTBEAT),
            lock: bounded(LOCK),
            locks: bounded(LOCKS),
            session: bounded(SESSION),
            members_max: number("group.share.max.size") as usize,
            sessions_max: number("group.share.max.share.sessions") as usize,
            letter_prefix: given(DEAD_LETTER_PREFIX).unwrap_or(default(DEAD_LETTER_PREFIX)).trim().to_owned(),
        }
    }

    /// Returns the settings of a share group. It runs for every event, and allocates nothing.
    pub fn share(&self, configs: &Values) -> ShareSettings {
        let mut share = ShareSettings {
            reset: OffsetReset::Latest,
            reads_committed: false,
            is_atomic: false,
            may_renew: true,
            lock_ms: self.lock.default,
            deliveries_max: self.deliveries.default as u16,
            locks_max: self.locks.default,
            backoff_ms: 0,
            session_timeout_ms: self.session.default,
            heartbeat_interval_ms: self.heartbeat.default,
        };
        let mut backoff_ms = None;
        for (name, value) in configs {
            match name.as_str() {
                ACKS => share.is_atomic = value == "atomic",
                BACKOFF => backoff_ms = value.parse().ok(),
                DELIVERIES => share.deliveries_max = self.deliveries.in_effect(Some(value)) as u16,
                HEARTBEAT => share.heartbeat_interval_ms = self.heartbeat.in_effect(Some(value)),
                ISOLATION => share.reads_committed = value == "read_committed",
                LOCK => share.lock_ms = self.lock.in_effect(Some(value)),
                LOCKS => share.locks_max = self.locks.in_effect(Some(value)),
                RENEW => share.may_renew = value == "true",
                RESET => share.reset = OffsetReset::parse(value).unwrap_or(share.reset),
                SESSION => share.session_timeout_ms = self.session.in_effect(Some(value)),
                _ => {}
            }
        }
        share.reads_committed |= share.is_atomic;
        share.backoff_ms = backoff_ms.unwrap_or(if share.is_atomic { ATOMIC_BACKOFF_MS } else { 0 });
        share.heartbeat_interval_ms = within_session(share.heartbeat_interval_ms, share.session_timeout_ms);
        share
    }

    /// Returns the settings of a group of the consumer protocol.
    pub fn consumer(&self, configs: &Values) -> ConsumerSettings {
        let session_timeout_ms = self.consumer_session.in_effect(configs.get(CONSUMER_SESSION));
        let interval_ms = self.consumer_heartbeat.in_effect(configs.get(CONSUMER_HEARTBEAT));
        ConsumerSettings { session_timeout_ms, heartbeat_interval_ms: within_session(interval_ms, session_timeout_ms) }
    }

    /// Returns how many members a share group may have.
    pub fn members_max(&self) -> usize {
        self.members_max
    }

    /// Returns how many share sessions all groups may have.
    pub fn sessions_max(&self) -> usize {
        self.sessions_max
    }

    /// Returns how the name of a dead-letter topic must begin.
    pub fn letter_prefix(&self) -> &str {
        &self.letter_prefix
    }

    /// Returns the value in effect of one of [`GROUP_SETTINGS`].
    pub fn in_effect(&self, setting: &Setting, configs: &Values) -> String {
        let own = configs.get(setting.name);
        match (setting.name, self.bounded(setting.name)) {
            (BACKOFF, _) => self.share(configs).backoff_ms.to_string(),
            (CONSUMER_HEARTBEAT, _) => self.consumer(configs).heartbeat_interval_ms.to_string(),
            (HEARTBEAT, _) => self.share(configs).heartbeat_interval_ms.to_string(),
            (ISOLATION, _) if self.share(configs).reads_committed => "read_committed".to_owned(),
            (_, Some(bounded)) => bounded.in_effect(own).to_string(),
            (_, None) => own.map(String::as_str).or(setting.default).unwrap_or_default().to_owned(),
        }
    }

    /// Validates a new value for a normalized name, and returns the value to store.
    ///
    /// # Errors
    /// A message for the client.
    pub fn read(&self, name: &str, value: &str) -> Result<String, String> {
        let setting = GROUP_SETTINGS.iter().find(|setting| setting.name == name).ok_or_else(|| unknown(name))?;
        let value = setting.written(setting.read(value)?.trim());
        match (name, self.bounded(name)) {
            (RESET, _) => OffsetReset::read(&value).ok_or_else(|| {
                let expected = "earliest, latest, or by_duration: with a time such as PT1H or P7D";
                format!("Invalid value {value} for configuration {name}: it must be {expected}")
            }),
            (DEAD_LETTER_TOPIC, _) if value.starts_with("__") => {
                Err(format!("{name}: DLQ topic name must not start with '__'"))
            }
            (_, Some(Bounded { least, most, .. }))
                if !value.parse().is_ok_and(|it: u64| (least..=most).contains(&it)) =>
            {
                let [min, max] = bound_names(name);
                Err(format!("{name} must be in the range {least} to {most} inclusive. See {min} and {max}."))
            }
            _ => Ok(value),
        }
    }

    /// Checks that a group's settings, each valid on its own, are consistent with each other.
    ///
    /// # Errors
    /// A message for the client.
    pub fn check_together(&self, configs: &Values) -> Result<(), String> {
        let number = |name: &str| self.bounded(name).map(|bounded| bounded.in_effect(configs.get(name)));
        for (session, heartbeat) in [(SESSION, HEARTBEAT), (CONSUMER_SESSION, CONSUMER_HEARTBEAT)] {
            let is_given = configs.contains_key(session) || configs.contains_key(heartbeat);
            if is_given && number(session) <= number(heartbeat) {
                return Err(format!("{session} must be greater than {heartbeat}"));
            }
        }
        if self.share(configs).is_atomic && configs.get(ISOLATION).is_some_and(|level| level == "read_uncommitted") {
            return Err(format!("With {ACKS}=atomic, {ISOLATION} cannot be read_uncommitted."));
        }
        Ok(())
    }

    fn bounded(&self, name: &str) -> Option<Bounded> {
        Some(match name {
            CONSUMER_HEARTBEAT => self.consumer_heartbeat,
            CONSUMER_SESSION => self.consumer_session,
            DELIVERIES => self.deliveries,
            HEARTBEAT => self.heartbeat,
            LOCK => self.lock,
            LOCKS => self.locks,
            SESSION => self.session,
            _ => return None,
        })
    }
}

/// Returns the broker settings that only [`GroupDefaults`] reads.
pub(crate) fn broker_names() -> impl Iterator<Item = &'static str> {
    const STARTS: [&str; 4] = [DEAD_LETTER_PREFIX, "group.consumer.max.", "group.consumer.min.", "group.share."];
    let all = BROKER_SETTINGS.iter().map(|setting| setting.name);
    all.filter(|name| STARTS.iter().any(|start| name.starts_with(start)) && *name != "group.consumer.max.size")
}

/// Returns the broker settings with the minimum and the maximum of a group's setting.
pub(crate) fn bound_names(name: &str) -> [String; 2] {
    let (kind, rest) = name.split_once('.').unwrap_or_default();
    ["min", "max"].map(|bound| format!("group.{kind}.{bound}.{rest}"))
}

/// Shortens a heartbeat interval with which every session would expire. A change of broker settings can cause one.
fn within_session(interval_ms: u64, session_ms: u64) -> u64 {
    if interval_ms < session_ms { interval_ms } else { session_ms.div_ceil(3) }
}

fn unknown(name: &str) -> String {
    if name.starts_with("streams.") {
        return format!("{name} cannot be set: Katomic has no streams groups.");
    }
    let known = || GROUP_SETTINGS.iter().map(|setting| setting.name);
    let short = name.trim_start_matches("group.");
    let has_prefix = |known: &&str| known.strip_suffix(short).is_some_and(|prefix| prefix.ends_with('.'));
    match names::nearest(short, known()).or_else(|| known().find(has_prefix)) {
        Some(near) => format!("Unknown group config name: {name}. Did you mean {near}?"),
        None => format!("Unknown group config name: {name}"),
    }
}

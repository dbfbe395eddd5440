//! Decides whether a node follows the variables of Kafka's images, and stops it if it would ignore one that matters.
//!
//! A new node follows them, at later starts too. A node that has run without them does not, because they could move its
//! directory, change its addresses or shorten its retention. A variable that asks for a protection, or is about keeping
//! data, must be in effect. [`CHOICE`] overrules all of this.

use std::collections::BTreeMap;
use std::path::Path;

use super::sources::{self, Resolved, setting};
use super::variables::{self, CHOICE, DATA_DIR, Variables};
use super::{ServeArgs, fallbacks, kafka_images};
use crate::config::ConfigError;
use crate::config::security::{Security, dropped_listeners};
use crate::config::settings::Settings;
use crate::types::settings::names::{self, BROKER_NAMES};
use crate::types::trees::CollectTree;

/// An empty file in the data directory of a node that follows the variables.
pub(super) const FILE: &str = "kafka-variables";

/// What a node does with the variables of Kafka's images.
#[derive(Default)]
pub(super) struct Following {
    /// What [`CHOICE`] says: true for `follow`.
    choice: Option<bool>,
    /// The followed variables by the names of their settings.
    followed: BTreeMap<String, String>,
}

impl Following {
    fn is_on(&self) -> bool {
        !self.followed.is_empty()
    }

    /// Returns whether a variable needs no warning that it is not read.
    pub fn covers(&self, variable: &str) -> bool {
        self.followed.values().any(|it| it == variable)
    }

    /// Adds the variable and the remedy to a problem of its setting.
    pub fn explained(&self, mut problem: ConfigError) -> ConfigError {
        if let ConfigError::BadValue { key, expected, .. } = &mut problem
            && let Some(variable) = self.followed.get(key)
        {
            *expected += &format!("; this node follows {variable}, unless {CHOICE} is ignore");
        }
        problem
    }

    /// Stores what later starts must know.
    pub fn save(&self, data_dir: &Path) -> std::io::Result<()> {
        let path = data_dir.join(FILE);
        if self.is_on() {
            fallbacks::mark(data_dir, FILE);
        } else if self.choice == Some(false) && path.exists() {
            std::fs::remove_file(path)?;
        }
        Ok(())
    }
}

impl Resolved {
    /// Adds the variables of Kafka's images to the sources, or the reasons not to start to the problems.
    pub fn add_variables(&mut self, args: &ServeArgs, variables: &Variables) {
        self.following.choice = match variables.get(CHOICE).map(|choice| choice.to_ascii_lowercase()).as_deref() {
            Some("ignore") => Some(false),
            Some("follow") => Some(true),
            None => None,
            Some(other) => return self.findings.problems.push(ConfigError::bad(CHOICE, other, "follow or ignore")),
        };
        match self.following.choice {
            Some(false) => return,
            None if self.has_run_without(variables) => {}
            choice => self.follow(args, &kafka_images::of_broker(variables, choice.is_some())),
        }
        self.add_jaas_file(variables);
        let may_follow = |variable: &str| variable.starts_with("KAFKA_") && !self.following.is_on();
        let unprotected = variables::unmet(variables, &self.config).into_iter().map(|variable| {
            let follow = if may_follow(&variable) { "follow or " } else { "" };
            let expected = format!(
                "matched by the node's settings, which lack this protection; give it with --set, or set {CHOICE} to {follow}ignore"
            );
            ConfigError::bad(&variable, "…", &expected)
        });
        let unkept = variables.iter().filter_map(|(variable, value)| {
            Some(ConfigError::bad(variable, "…", &self.objection(args, variable, value)?))
        });
        let problems: Vec<ConfigError> = unprotected.chain(unkept).collect();
        self.findings.problems.extend(problems);
    }

    fn has_run_without(&self, variables: &Variables) -> bool {
        let dir = &self.config.data_dir;
        if !fallbacks::has_data(dir) || dir.join(FILE).exists() {
            return false;
        }
        // A node of Katomic 0.6 or earlier has no such file. It has followed them if they ask for a protection.
        let mut lists = ["KAFKA_LISTENERS", "KAFKA_CFG_LISTENERS"].into_iter().filter_map(|name| variables.get(name));
        let protect = variables::unmet(variables, &self.config).iter().any(|name| name.starts_with("KAFKA_"))
            || lists.any(|list| !dropped_listeners(list, &self.config).is_empty());
        !(protect && self.is_new())
    }

    fn follow(&mut self, args: &ServeArgs, variables: &Variables) {
        let choices = kafka_images::settings(variables, &mut self.findings);
        if choices.set.is_empty() {
            return;
        }
        let named = variables.keys().filter_map(|variable| Some((kafka_images::name_of(variable)?, variable.clone())));
        self.following.followed = named.collect_tree();
        // The image of Katomic 0.2 gave its defaults in this way.
        if let Some((_, flags)) = self.layers.last_mut().filter(|_| choices.set.contains_key("listeners")) {
            flags.kafka_addr.take_if(|it| it == "0.0.0.0:9092" && args.is_by_variable("kafka_addr"));
            flags.rpc_addr.take_if(|it| it == "0.0.0.0:33145" && args.is_by_variable("rpc_addr"));
        }
        self.add("KAFKA_…", choices);
        self.sources.has_files = true;
        self.has_new_defaults = self.following.choice.is_none() && self.is_new();
    }

    fn add_jaas_file(&mut self, variables: &Variables) {
        let has_sasl = Security::examine(&self.config).0.listeners.iter().any(|listener| listener.sasl.is_some());
        let Some(path) = kafka_images::jaas_file(variables).filter(|_| has_sasl) else { return };
        let is_chosen = self.following.choice.is_some();
        if is_chosen || self.following.is_on() || self.is_new() {
            let choices = self.findings.note(kafka_images::read_jaas(&path)).unwrap_or_default();
            self.add(&path.display().to_string(), choices);
            self.has_new_defaults |= !is_chosen && self.is_new();
        } else {
            self.findings.warn("KAFKA_OPTS", &format!("this node reads its JAAS file only with {CHOICE}=follow"));
        }
    }

    /// Returns what the operator must do if a variable is about keeping data, and is not in effect.
    fn objection(&self, args: &ServeArgs, variable: &str, value: &str) -> Option<String> {
        if variables::is_mistyped_dir(variable) {
            return args.data_dir.is_none().then(|| "spelled KATOMIC_DATA_DIR".to_owned());
        }
        let name = variables::about_data(variable)?;
        let is_dir = name == DATA_DIR;
        let is_kafkas = kafka_images::name_of(variable).is_some_and(|it| it == name || (is_dir && it == "log.dir"));
        let is_known = Settings::is_known(&name) || names::meaning(BROKER_NAMES, &name).is_some();
        let is_followed = is_kafkas && is_known && self.following.is_on();
        let (own, value) = names::renamed(BROKER_NAMES, &name, value);
        let refusal = self.config.settings.clone().set(&own, &value).err().filter(|_| !is_dir && !is_followed);
        if let Some(refusal) = refusal {
            return Some(format!("corrected or removed, because it is about keeping data ({refusal})"));
        }
        // Only a flag may override a followed variable unasked. In Kafka's images, a file does not.
        let rank = self.layers.len() - usize::from(is_followed);
        let yields_to_dirs = variable.ends_with("_LOG_DIR") && self.following.followed.contains_key(DATA_DIR);
        if (is_followed && (self.following.choice.is_some() || yields_to_dirs))
            || !self.would_change(rank, &own, &value)
        {
            return None;
        }
        let (instead, first) = match is_dir {
            true => {
                ("KATOMIC_DATA_DIR".to_owned(), format!(" Any data is still in {}.", self.config.data_dir.display()))
            }
            false => (format!("KATOMIC_SET={own}=…"), String::new()),
        };
        let moved = if is_dir { "move the data and " } else { "" };
        Some(match (is_followed, is_kafkas) {
            (true, _) => format!(
                "in effect, because it is about keeping data, but the node has another value.{first} Either \
                 {moved}make them agree, or set {CHOICE}=follow to keep the node's"
            ),
            (false, true) => format!(
                "followed or ignored on purpose, because it is about keeping data, and this node has run without it.{first} \
                 Either {moved}set {CHOICE}=follow, which applies all of Kafka's variables, or set it to ignore"
            ),
            (false, false) => format!(
                "given as {instead}, because it is about keeping data, and is not read in this form.{first} Or set \
                 {CHOICE}=ignore"
            ),
        })
    }

    /// Returns whether a setting would get another value, if it came from a source of this rank.
    fn would_change(&self, rank: usize, name: &str, value: &str) -> bool {
        let mut layers = self.layers.clone();
        layers.insert(rank, (String::new(), setting(name, value)));
        let (other, _) = sources::examine(&layers);
        match name == DATA_DIR {
            true => !fallbacks::is_same_dir(&other.data_dir, &self.config.data_dir),
            false => other.settings.retention_value(name) != self.config.settings.retention_value(name),
        }
    }
}

//! Reads and changes the configuration and the mode of a subject or a context.

use serde_json::json;

use super::answer::Answer;
use super::decider::{Decider, Plan, titled};
use super::error::{Code, Error};
use super::names::{GLOBAL, as_subject};
use super::records::Key;
use super::values::{Config, Mode, Scope};
use crate::types::acl::Operation::{AlterConfigs, DescribeConfigs};

/// Returns whether a scope shows a value without having one of its own.
fn has_default(scope: &Scope) -> bool {
    scope.as_deref().is_none_or(|name| name == GLOBAL)
}

impl Decider<'_> {
    fn shown_config(&self, scope: &Scope, inherits: bool) -> Result<Answer, Error> {
        if !has_default(scope) && !inherits && !self.view.configs.contains_key(scope) {
            return Err(Code::LevelNotSet.with(format!("{} has no compatibility level of its own.", titled(scope))));
        }
        Ok(Answer::Json(json!(self.view.config(scope))))
    }

    fn shown_mode(&self, scope: &Scope, inherits: bool) -> Result<Answer, Error> {
        if !has_default(scope) && !inherits && !self.view.modes.contains_key(scope) {
            return Err(Code::ModeNotSet.with(format!("{} has no mode of its own.", titled(scope))));
        }
        Ok(Answer::Json(json!({ "mode": self.view.mode(scope) })))
    }

    pub(super) fn get_config(&self, scope: &Scope) -> Result<Answer, Error> {
        self.need(DescribeConfigs, as_subject(scope))?;
        self.shown_config(scope, self.options.default_to_global)
    }

    pub(super) fn get_mode(&self, scope: &Scope) -> Result<Answer, Error> {
        self.need(DescribeConfigs, as_subject(scope))?;
        self.shown_mode(scope, self.options.default_to_global)
    }

    /// Changes the fields that `change` has. Without one, deletes the configuration and answers with the old one.
    pub(super) fn set_config(&self, scope: &Scope, change: Option<Config>) -> Result<Plan, Error> {
        self.need(AlterConfigs, as_subject(scope))?;
        self.need_writable(scope)?;
        let (key, old) = (Key::Config(scope.clone()), self.view.configs.get(scope).copied());
        let Some(change) = change else {
            return Ok(Plan::new(self.shown_config(scope, false)?, self.view.unset(&key)));
        };
        if old.is_none() && scope.is_some() {
            self.need_room(0)?;
        }
        let new = change.or(old.unwrap_or_default());
        let mut answer = json!(Config { level: None, ..change });
        answer["compatibility"] = json!(change.or(self.view.config(scope)).level);
        Ok(Plan::new(Answer::Json(answer), (old != Some(new)).then(|| key.with(&new)).into_iter().collect()))
    }

    /// Sets the mode. Without one, deletes it and answers with the old one.
    pub(super) fn set_mode(&self, scope: &Scope, mode: Option<Mode>) -> Result<Plan, Error> {
        self.need(AlterConfigs, as_subject(scope))?;
        self.need_trust()?;
        let (key, old) = (Key::Mode(scope.clone()), self.view.modes.get(scope).copied());
        let Some(mode) = mode else {
            return Ok(Plan::new(self.shown_mode(scope, false)?, self.view.unset(&key)));
        };
        if old.is_none() && scope.is_some() {
            self.need_room(0)?;
        }
        let is_in_use = || match as_subject(scope) {
            Some(subject) => self.view.live(subject).next().is_some(),
            None if scope.as_deref() == Some(GLOBAL) => self.view.all().any(|it| !it.is_deleted),
            None => self.view.in_context(scope).any(|it| !it.is_deleted),
        };
        if mode == Mode::Import && self.view.mode(scope) != mode && !self.options.force && is_in_use() {
            return Err(Code::NotPermitted.with(format!("{} has schemas, so IMPORT needs force=true.", titled(scope))));
        }
        let value = json!({ "mode": mode });
        let records = (old != Some(mode)).then(|| key.with(&value)).into_iter().collect();
        Ok(Plan::new(Answer::Json(value), records))
    }
}

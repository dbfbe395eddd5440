//! Reads and changes the configuration and the mode of a subject, or of the whole registry.

use serde_json::json;

use super::answer::Answer;
use super::context::{Context, Plan, titled};
use super::error::{Code, Error};
use super::records::Key;
use super::values::{Config, Mode, Scope};
use crate::types::acl::Operation::{AlterConfigs, DescribeConfigs};

impl Context<'_> {
    fn shown_config(&self, scope: &Scope, inherits: bool) -> Result<Answer, Error> {
        if scope.is_some() && !inherits && !self.view.configs.contains_key(scope) {
            return Err(Code::LevelNotSet.with(format!("{} has no compatibility level of its own.", titled(scope))));
        }
        Ok(Answer::Json(json!(self.view.config(scope))))
    }

    fn shown_mode(&self, scope: &Scope, inherits: bool) -> Result<Answer, Error> {
        if scope.is_some() && !inherits && !self.view.modes.contains_key(scope) {
            return Err(Code::ModeNotSet.with(format!("{} has no mode of its own.", titled(scope))));
        }
        Ok(Answer::Json(json!({ "mode": self.view.mode(scope) })))
    }

    pub(super) fn get_config(&self, scope: &Scope) -> Result<Answer, Error> {
        self.need(DescribeConfigs, scope.as_ref())?;
        self.shown_config(scope, self.options.default_to_global)
    }

    pub(super) fn get_mode(&self, scope: &Scope) -> Result<Answer, Error> {
        self.need(DescribeConfigs, scope.as_ref())?;
        self.shown_mode(scope, self.options.default_to_global)
    }

    /// Changes the fields that `change` has. Without one, deletes the configuration and answers with the old one.
    pub(super) fn set_config(&self, scope: &Scope, change: Option<Config>) -> Result<Plan, Error> {
        self.need(AlterConfigs, scope.as_ref())?;
        self.need_writable(scope)?;
        let (key, old) = (Key::Config(scope.clone()), self.view.configs.get(scope).copied());
        let Some(change) = change else {
            let records = old.map(|_| self.view.tombstones(&key)).unwrap_or_default();
            return Ok(Plan::new(self.shown_config(scope, false)?, records));
        };
        if old.is_none() && scope.is_some() {
            self.need_room(0)?;
        }
        let new = change.or(old.unwrap_or_default());
        let mut answer = json!({ "compatibility": change.or(self.view.config(scope)).level });
        if let Some(normalize) = change.normalize {
            answer["normalize"] = normalize.into();
        }
        Ok(Plan::new(Answer::Json(answer), (old != Some(new)).then(|| key.with(&new)).into_iter().collect()))
    }

    /// Sets the mode. Without one, deletes it and answers with the old one.
    pub(super) fn set_mode(&self, scope: &Scope, mode: Option<Mode>) -> Result<Plan, Error> {
        self.need(AlterConfigs, scope.as_ref())?;
        self.need_trust()?;
        let (key, old) = (Key::Mode(scope.clone()), self.view.modes.get(scope).copied());
        let Some(mode) = mode else {
            let records = old.map(|_| self.view.tombstones(&key)).unwrap_or_default();
            return Ok(Plan::new(self.shown_mode(scope, false)?, records));
        };
        if old.is_none() && scope.is_some() {
            self.need_room(0)?;
        }
        let is_in_use = || match scope {
            Some(subject) => self.view.live(subject).next().is_some(),
            None => self.view.subjects().values().any(|live| *live > 0),
        };
        if mode == Mode::Import && self.view.mode(scope) != mode && !self.options.force && is_in_use() {
            return Err(Code::NotPermitted.with(format!("{} has schemas, so IMPORT needs force=true.", titled(scope))));
        }
        let value = json!({ "mode": mode });
        let records = (old != Some(mode)).then(|| key.with(&value)).into_iter().collect();
        Ok(Plan::new(Answer::Json(value), records))
    }
}

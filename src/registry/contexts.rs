//! Contexts: sets of subjects with their own ids. The first version creates one, and its highest id outlives it.

use serde_json::json;

use super::answer::Answer;
use super::decider::{Decider, Plan, titled};
use super::error::{Code, Error};
use super::names::{GLOBAL, listed};
use super::records::{Key, Record, TENANT};
use super::values::{Name, Scope};
use crate::types::acl::Operation::AlterConfigs;

/// The most contexts that requests may create.
pub(super) const CONTEXTS_MAX: usize = 1_000;

impl Decider<'_> {
    /// Returns the highest id that a context may have given.
    pub(super) fn last_id(&self, context: &Scope) -> i32 {
        self.view.context(context).last_id.max(self.id_floor)
    }

    /// Returns the contexts in which the client sees a subject. One that sees every topic also gets the empty ones.
    pub(super) fn list_contexts(&self) -> impl Iterator<Item = Name> {
        let is_seen = move |context: &&Scope| {
            context.as_ref().is_none_or(|qualifier| self.rights.sees(qualifier))
                || self.view.in_context(context).any(|version| self.sees(&version.subject))
        };
        let names = self.view.contexts().filter(is_seen).map(listed);
        names.filter(|name| name.starts_with(&self.options.context_prefix)).map(Name::from)
    }

    /// Returns the record that creates a context, unless the topic has it.
    pub(super) fn declare(&self, context: &Scope) -> Result<Option<Record>, Error> {
        let known = self.view.context(context);
        if context.is_none() || known.is_declared {
            return Ok(None);
        }
        if !known.exists() && self.view.contexts().flatten().count() >= CONTEXTS_MAX {
            return Err(Code::TooLarge.with(format!("The registry holds at most {CONTEXTS_MAX} contexts. Delete one.")));
        }
        Ok(Some(Key::Context(context.clone()).with(&json!({ "tenant": TENANT, "context": listed(context) }))))
    }

    /// Deletes an empty context, with its level and its mode.
    pub(super) fn delete_context(&self, context: &Scope) -> Result<Plan, Error> {
        self.need(AlterConfigs, None)?;
        self.need_trust()?;
        if context.as_deref().is_none_or(|qualifier| qualifier == GLOBAL) {
            return Err(Code::NotPermitted.with(format!("The context '{}' cannot be deleted.", listed(context))));
        }
        if self.view.context(context).versions > 0 {
            let message = format!("{} is not empty. Delete its subjects permanently first.", titled(context));
            return Err(Code::ContextNotEmpty.with(message));
        }
        self.need_writable(context)?;
        let keys = [Key::Context, Key::Config, Key::Mode].map(|key| key(context.clone()));
        Ok(Plan::new(Answer::Nothing, keys.iter().flat_map(|key| self.view.unset(key)).collect()))
    }
}

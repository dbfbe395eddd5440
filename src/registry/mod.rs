//! The rules of the schema registry (`docs/reference/schema-registry.md`), without I/O.
//!
//! The registry's store is the topic [`TOPIC`], and a [`View`] is what its records add up to. A [`Decider`] turns a
//! request into a [`Plan`]: an answer, and the records that must be appended at the view's end before it is sent.
//! `http` appends them under that condition, and decides again if another writer came first.
//!
//! Begin reading at `Decider::decide`.

mod answer;
mod audit;
mod by_guid;
mod compatibility;
mod contexts;
mod decider;
mod deletes;
mod error;
mod guid;
mod names;
mod of_record;
mod parser;
mod reads;
mod records;
mod reference;
mod register;
mod request;
mod seen;
mod settings;
#[cfg(test)]
mod tests;
mod values;
mod view;

pub(crate) use answer::Answer;
pub(crate) use audit::Audit;
pub(crate) use decider::{Decider, Plan, Rights};
pub(crate) use error::{Code, Error};
pub(crate) use names::{Pattern, parse_context, parse_scope, parse_subject};
pub(crate) use parser::Parser;
pub(crate) use records::Record;
pub(crate) use request::{Options, Read, Request, Selector, Shape, Submitted};
pub(crate) use values::{Name, Scope};
pub(crate) use view::{Remark, View};

pub(crate) use crate::schemas::STACK_BYTES;
pub(crate) use crate::types::acl::REGISTRY_TOPIC as TOPIC;

impl Decider<'_> {
    /// Decides a request. It needs a stack of [`STACK_BYTES`].
    pub fn decide(&self, request: &Request, parser: &mut Parser) -> Result<Plan, Error> {
        parser.begin_request();
        let mut plan: Plan = match request {
            Request::Read(read) => self.read(read)?.into(),
            Request::Register(subject, schema) => self.register(subject, schema, parser)?,
            Request::LookUp(subject, schema) => self.look_up(subject, schema, parser)?.into(),
            Request::Compare(subject, with, schema) => self.compare(subject, *with, schema, parser)?.into(),
            Request::DeleteSubject(subject) => self.delete_subject(subject)?,
            Request::DeleteVersion(subject, version) => self.delete_version(subject, *version)?,
            Request::DeleteContext(context) => self.delete_context(context)?,
            Request::SetConfig(scope, config) => self.set_config(scope, *config)?,
            Request::SetMode(scope, mode) => self.set_mode(scope, *mode)?,
        };
        if self.options.is_serialized {
            for shown in plan.answer.schemas().chain(plan.fallback.iter_mut().flat_map(Answer::schemas)) {
                shown.descriptor = parser.descriptor(self.view, &shown.version)?;
            }
        }
        Ok(plan)
    }
}

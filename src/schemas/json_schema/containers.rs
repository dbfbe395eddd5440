//! Compares the rules for objects and arrays. A property or an item is compared with what covers it on the other side.

use std::collections::BTreeSet;

use super::compare::Walk;
use super::facts::Facts;
use super::{ANY, ARRAY, Bound, Decimal, NodeId, OBJECT, Rule, STRING, Test, patterns};
use crate::schemas::Error;
use crate::schemas::comparison::Segment::{Index, Name};
use crate::schemas::comparison::{Comparison, Verdict};

/// A view of [`Test::Properties`].
#[derive(Clone, Copy)]
struct Object<'a> {
    names: &'a [String],
    patterns: &'a [String],
    parts: &'a [NodeId],
}

impl<'a> Object<'a> {
    const OPEN: Self = Self { names: &[], patterns: &[], parts: &[ANY] };

    fn of(rule: &'a Rule) -> Option<Self> {
        let Test::Properties { names, patterns } = &rule.test else { return None };
        Some(Self { names, patterns, parts: &rule.parts })
    }

    fn all_of(facts: &Facts<'a>) -> Vec<Self> {
        facts.rules.iter().copied().filter_map(Self::of).collect()
    }

    fn property(self, name: &str) -> Option<NodeId> {
        self.names.binary_search_by(|one| one.as_str().cmp(name)).ok().map(|at| self.parts[at])
    }

    fn pattern(self, pattern: &str) -> Option<NodeId> {
        self.patterns.binary_search_by(|one| one.as_str().cmp(pattern)).ok().map(|at| self.parts[self.names.len() + at])
    }

    fn patterns(self) -> impl Iterator<Item = (&'a str, NodeId)> {
        self.patterns.iter().map(String::as_str).zip(self.parts[self.names.len()..].iter().copied())
    }

    fn rest(self) -> NodeId {
        self.parts[self.parts.len() - 1]
    }
}

impl<'a> Walk<'a> {
    pub(super) fn required(&mut self, names: &[(String, bool)], facts: &Facts<'a>) -> Verdict {
        self.all(names, |this, (name, has_default)| {
            let detail = format_args!("the reader requires {name:?} without a default, and the writer may omit it");
            this.require(*has_default && !this.swapped || facts.requires(name), "REQUIRED_PROPERTY_ADDED", detail)
        })
    }

    pub(super) fn dependency(&mut self, name: &'a str, rule: &'a Rule, facts: &Facts<'a>) -> Verdict {
        if self.written_as(name, &Object::all_of(facts))?.iter().any(|id| self.writer.is_false(*id)) {
            return Ok(true);
        }
        let mut present = facts.copy(self.progress.budget)?;
        present.types = OBJECT;
        let mut lists = Vec::new();
        for known in &facts.rules {
            match &known.test {
                Test::DependentSchema(on) if on == name => {
                    present = present.and(self.writer, &known.parts, self.progress.budget)?
                }
                Test::DependentNames(on, others) if on == name => lists.push(others),
                _ => {}
            }
        }
        let Test::DependentNames(_, others) = &rule.test else { return self.follows(rule.parts[0], &present) };
        self.progress.budget.spend(rule.steps * present.steps())?;
        self.all(others, |this, other| {
            let known =
                other == name || present.requires(other) || lists.iter().any(|list| list.binary_search(other).is_ok());
            this.require(known, "DEPENDENCY_ADDED", format_args!("only the reader requires {other:?} beside {name:?}"))
        })
    }

    pub(super) fn property_names(&mut self, rule: &'a Rule, facts: &Facts<'a>) -> Verdict {
        let known: Vec<_> =
            facts.rules.iter().filter(|known| known.test == rule.test).map(|known| known.parts[0]).collect();
        let mut names = Facts::of(self.writer, &known, self.progress.budget)?;
        names.types &= STRING;
        self.follows_for_other_value(rule.parts[0], &names)
    }

    /// Returns the writer's subschemas that a property surely fits.
    fn written_as(&mut self, name: &str, writers: &[Object<'a>]) -> Result<Vec<NodeId>, Error> {
        let mut found = Vec::new();
        for writer in writers {
            self.progress.budget.read(name)?;
            let named = writer.property(name);
            let mut is_additional = named.is_none();
            for (pattern, part) in writer.patterns() {
                let matches = self.patterns.matches(pattern, name, self.progress.budget)?;
                found.extend((matches == Some(true)).then_some(part));
                is_additional &= matches == Some(false);
            }
            found.extend(named.or(is_additional.then_some(writer.rest())));
        }
        Ok(found)
    }

    pub(super) fn properties(&mut self, rule: &'a Rule, facts: &Facts<'a>) -> Verdict {
        let (reader, writers) = (Object::of(rule).unwrap_or(Object::OPEN), Object::all_of(facts));
        let mut removed = BTreeSet::new();
        if reader.rest() != ANY || !reader.patterns.is_empty() {
            self.progress.budget.spend(facts.rules.iter().map(|known| known.steps).sum())?;
            removed
                .extend(writers.iter().flat_map(|writer| writer.names).filter(|name| reader.property(name).is_none()));
        }
        let named = self.all(reader.names.iter().chain(removed), |this, name| {
            this.at(&[Name("properties"), Name(name)], |this| this.property(name, reader, &writers))
        })?;
        if !named && !self.progress.is_reporting() {
            return Ok(false);
        }
        let (first, others) = writers.split_first().unwrap_or((&Object::OPEN, &[]));
        let unnamed =
            self.any(others, |this, writer| this.unnamed(reader, *writer))? || self.unnamed(reader, *first)?;
        Ok(named && unnamed)
    }

    fn property(&mut self, name: &'a str, reader: Object<'a>, writers: &[Object<'a>]) -> Verdict {
        let written = self.written_as(name, writers)?;
        let named = reader.property(name);
        let (mut is_additional, mut passed) = (named.is_none(), true);
        for (pattern, part) in reader.patterns() {
            let matches = self.patterns.matches(pattern, name, self.progress.budget)?;
            is_additional &= matches != Some(true);
            if matches != Some(false) {
                self.progress.budget.spend(writers.len() * (1 + pattern.len() / 64))?;
                // If it matches, so does the same pattern of the writer.
                let also = writers.iter().filter_map(|writer| writer.pattern(pattern));
                passed &= self.accepts(part, &also.chain(written.iter().copied()).collect::<Vec<_>>())?;
            }
        }
        let Some(read) = named.or(is_additional.then_some(reader.rest())) else { return Ok(passed) };
        let is_new = writers.iter().all(|writer| writer.property(name).is_none());
        let (rule, detail) = if is_new && written.iter().all(|id| self.writer.nodes[*id].is_empty()) {
            (
                "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                "only the reader restricts this property: the writer's object is open, so it allows any value here. \
              An object can gain properties if it has \"additionalProperties\": false",
            )
        } else if is_additional && self.reader.is_false(read) {
            (
                "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                "only the writer has this property, and the reader's object is closed",
            )
        } else {
            return Ok(self.accepts(read, &written)? && passed);
        };
        Ok(self.accepts_or(read, &written, rule, detail)? && passed)
    }

    /// Like [`Self::accepts`], but with a finding that explains more than those of the subschema.
    fn accepts_or(&mut self, read: NodeId, written: &[NodeId], rule: &'static str, detail: &str) -> Verdict {
        let accepted = self.attempt(|this| this.accepts(read, written))?;
        self.require(accepted, rule, format_args!("{detail}"))
    }

    /// Compares the properties that neither side names.
    fn unnamed(&mut self, reader: Object<'a>, writer: Object<'a>) -> Verdict {
        let matched = self.all(reader.patterns(), |this, (pattern, read)| {
            this.at(&[Name("patternProperties"), Name(pattern)], |this| match writer.pattern(pattern) {
                Some(written) => this.accepts(read, &[written]),
                None => Ok(this.accepts(read, &[writer.rest()])?
                    && this.all(writer.patterns(), |this, (other, written)| {
                        this.progress.budget.spend((pattern.len() + other.len()) / 16)?;
                        Ok(patterns::are_disjoint(pattern, other) || this.accepts(read, &[written])?)
                    })?),
            })
        })?;
        if reader.rest() == ANY {
            return Ok(matched);
        }
        let dropped = writer.patterns().filter(|(pattern, _)| reader.pattern(pattern).is_none()).map(|(_, part)| part);
        let additional = self.at(&[Name("additionalProperties")], |this| {
            this.all(dropped.chain([writer.rest()]), |this, written| {
                if !this.reader.is_false(reader.rest()) {
                    return this.accepts(reader.rest(), &[written]);
                }
                let detail = "the reader's object is closed, and the writer's allows further properties";
                this.accepts_or(reader.rest(), &[written], "ADDITIONAL_PROPERTIES_REMOVED", detail)
            })
        })?;
        Ok(matched && additional)
    }

    pub(super) fn items(&mut self, rule: &'a Rule, facts: &Facts<'a>) -> Verdict {
        let writers: Vec<_> = facts.rules.iter().filter(|known| known.test == Test::Items).collect();
        let positions = writers.iter().map(|known| known.parts.len()).fold(rule.parts.len(), usize::max);
        self.all(0..positions, |this, position| {
            this.progress.budget.spend(facts.steps() + facts.values.map_or(0, <[_]>::len))?;
            if facts.is_within(ARRAY, Bound { limit: Decimal::count(position), upper: true, exclusive: false }) {
                return Ok(true);
            }
            let item = |rule: &Rule| rule.parts[position.min(rule.parts.len() - 1)];
            let (read, written) = (item(rule), writers.iter().map(|known| item(known)).collect::<Vec<_>>());
            let path = [Name(rule.keyword), Index(position)];
            this.at(&path[..positions.min(2)], |this| {
                if this.reader.is_false(read) {
                    let detail = "the writer allows an item here, and the reader's tuple is closed";
                    this.accepts_or(read, &written, "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL", detail)
                } else if written.iter().all(|id| *id == ANY) {
                    let detail = "only the reader restricts this item: the writer's array allows any value here";
                    this.accepts_or(read, &written, "ITEM_ADDED_TO_OPEN_CONTENT_MODEL", detail)
                } else {
                    this.accepts(read, &written)
                }
            })
        })
    }
}

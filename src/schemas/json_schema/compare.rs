//! Decides whether a reader's JSON Schema accepts every value of a writer's.
//!
//! Each rule of the reader must follow from the [`Facts`] of the writer. What cannot be shown is incompatible.

use std::collections::BTreeSet;

use super::facts::Facts;
use super::patterns::Patterns;
use super::{ANY, BOOLEAN, Constant, FRACTION, Model, NULL, NUMBER, NodeId, Rule, TYPE_NAMES, Test, Types};
use crate::schemas::comparison::Segment::{Index, Name};
use crate::schemas::comparison::{Comparison, Progress, Verdict};
use crate::schemas::{Budget, Error, Incompatibility};

pub(in crate::schemas) fn compare(
    reader: &Model,
    writer: &Model,
    budget: &mut Budget,
) -> Result<Vec<Incompatibility>, Error> {
    let (progress, patterns) = (Progress::new(budget), Patterns::default());
    let mut walk = Walk { reader, writer, progress, patterns, swapped: false, entered: BTreeSet::new() };
    walk.accepts(reader.root, &[writer.root])?;
    Ok(walk.progress.findings)
}

/// A question about subschemas of the reader and the writer. The flag is [`Walk::swapped`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Question {
    Accepts(bool, NodeId, Box<[NodeId]>),
    Same(bool, NodeId, NodeId),
    /// An object is compared once, however many properties lead to it. That keeps a recursive comparison shallow.
    Properties(bool, *const Rule, Box<[*const Rule]>),
}

pub(super) struct Walk<'a> {
    pub(super) reader: &'a Model,
    pub(super) writer: &'a Model,
    pub(super) progress: Progress<'a, Question>,
    pub(super) patterns: Patterns<'a>,
    /// Inside `not`, the two schemas have changed places.
    pub(super) swapped: bool,
    /// The reader's subschemas that are being applied to the current value. One that includes itself adds nothing.
    entered: BTreeSet<NodeId>,
}

impl<'a> Comparison<'a> for Walk<'a> {
    type Pair = Question;

    fn progress(&mut self) -> &mut Progress<'a, Question> {
        &mut self.progress
    }
}

impl<'a> Walk<'a> {
    /// Whether a subschema of the reader accepts the values that fit all of `writers`.
    pub(super) fn accepts(&mut self, reader: NodeId, writers: &[NodeId]) -> Verdict {
        let check = |this: &mut Self| {
            let facts = Facts::of(this.writer, writers, this.progress.budget)?;
            this.follows_for_other_value(reader, &facts)
        };
        let rules = &self.reader.nodes[reader];
        self.progress.budget.spend(rules.len() + writers.len())?;
        if rules.is_empty() {
            Ok(true)
        } else if rules.iter().all(|rule| rule.parts.is_empty()) {
            check(self)
        } else {
            self.once(Question::Accepts(self.swapped, reader, writers.into()), check)
        }
    }

    /// Like [`Self::follows`], for a value inside the current one.
    pub(super) fn follows_for_other_value(&mut self, reader: NodeId, facts: &Facts<'a>) -> Verdict {
        let outer = std::mem::take(&mut self.entered);
        let verdict = self.follows(reader, facts);
        self.entered = outer;
        verdict
    }

    /// Whether all rules of a subschema follow from the facts.
    pub(super) fn follows(&mut self, reader: NodeId, facts: &Facts<'a>) -> Verdict {
        self.progress.budget.spend(4)?;
        if !self.entered.insert(reader) {
            return Ok(true);
        }
        let verdict = self.all(&self.reader.nodes[reader], |this, rule| this.rule(rule, facts));
        self.entered.remove(&reader);
        verdict
    }

    /// Whether a rule follows from the facts as they are, or in every branch of one of their unions.
    fn rule(&mut self, rule: &'a Rule, facts: &Facts<'a>) -> Verdict {
        if facts.types & rule.applies_to == 0 {
            return Ok(true);
        }
        let Some((first, others)) = facts.unions.split_first().filter(|_| rule.test != Test::All) else {
            return self.test(rule, facts);
        };
        // Between two lone unions, the first try could show nothing that the last does not, and takes quadratic time.
        let worth_trying = rule.test != Test::Union || !others.is_empty();
        Ok(worth_trying && self.attempt(|this| this.test(rule, facts))?
            || self.any(others, |this, union| this.in_each_branch(rule, union, facts))?
            || self.in_each_branch(rule, first, facts)?)
    }

    fn in_each_branch(&mut self, rule: &'a Rule, union: &'a Rule, facts: &Facts<'a>) -> Verdict {
        self.all(union.parts.iter().enumerate(), |this, (position, branch)| {
            let mut facts = facts.copy(this.progress.budget)?;
            // Splitting the other unions too would multiply their branches.
            facts.unions.clear();
            facts.branch = position;
            let facts = facts.and(this.writer, &[*branch], this.progress.budget)?;
            this.at(&[], |this| this.rule(rule, &facts))
        })
    }

    fn test(&mut self, rule: &'a Rule, facts: &Facts<'a>) -> Verdict {
        self.progress.budget.spend(rule.steps * facts.steps() + facts.values.map_or(0, <[_]>::len))?;
        let keyword = Name(rule.keyword);
        match &rule.test {
            Test::Properties { .. } => {
                let known = facts.rules.iter().copied().filter(|known| matches!(known.test, Test::Properties { .. }));
                let question = Question::Properties(self.swapped, rule, known.map(std::ptr::from_ref).collect());
                self.once(question, |this| this.properties(rule, facts))
            }
            Test::Items => self.items(rule, facts),
            Test::All if rule.keyword == "$ref" => self.at(&[], |this| this.follows(rule.parts[0], facts)),
            Test::All => self.all(rule.parts.iter().enumerate(), |this, (position, part)| {
                this.at(&[keyword, Index(position)], |this| this.follows(*part, facts))
            }),
            Test::Union => self.at(&[keyword], |this| this.union(rule, facts)),
            Test::Not => self.at(&[keyword], |this| this.not(rule.parts[0], facts)),
            Test::Type(types) => self.at(&[keyword], |this| this.types(*types, facts)),
            Test::Enum(values) => self.at(&[keyword], |this| this.values(values, facts)),
            Test::Bound(bound) => self.at(&[keyword], |this| {
                let detail = format_args!("the writer allows values beyond the reader's limit of {}", bound.limit);
                this.require(facts.is_within(rule.applies_to, *bound), "BOUND_NARROWED", detail)
            }),
            Test::MultipleOf(divisor) => self.at(&[keyword], |this| {
                let detail = format_args!("the writer allows numbers that are not multiples of {divisor}");
                this.require(facts.is_multiple_of(*divisor), "MULTIPLE_OF_CHANGED", detail)
            }),
            Test::Required(names) => self.at(&[keyword], |this| this.required(names, facts)),
            Test::DependentNames(name, _) | Test::DependentSchema(name) => {
                self.at(&[keyword, Name(name)], |this| this.dependency(name, rule, facts))
            }
            Test::PropertyNames => self.at(&[keyword], |this| this.property_names(rule, facts)),
            Test::Unchanged(_) => self.at(&[keyword], |this| {
                let found = this.any(&facts.rules, |this, known| this.same_rule(rule, known))?;
                let detail = format_args!("the writer lacks the reader's {:?}, or has another", rule.keyword);
                this.require(found, "KEYWORD_CHANGED", detail)
            }),
        }
    }

    fn types(&mut self, accepted: Types, facts: &Facts<'a>) -> Verdict {
        let extra = facts.types & !accepted;
        if extra == 0 || !self.progress.is_reporting() {
            return Ok(extra == 0);
        }
        let (extra, accepted) = (type_names(extra), type_names(accepted));
        self.fail("TYPE_NARROWED", format_args!("the writer allows {extra}, but the reader takes {accepted}"))
    }

    fn values(&mut self, accepted: &[Constant], facts: &Facts<'a>) -> Verdict {
        let has =
            |values: &[Constant], text: &str| values.binary_search_by(|value| value.text.as_str().cmp(text)).is_ok();
        let written: Vec<&str> = match facts.values_of(facts.types) {
            Some(values) => values.map(|value| value.text.as_str()).collect(),
            None if facts.types & !(NULL | BOOLEAN) == 0 => {
                let all = [(NULL, "null"), (BOOLEAN, "true"), (BOOLEAN, "false")];
                all.into_iter().filter(|(types, _)| facts.types & types != 0).map(|(_, text)| text).collect()
            }
            None => {
                return self
                    .fail("ENUM_NARROWED", format_args!("the reader lists its values, and the writer does not"));
            }
        };
        self.all(written, |this, text| {
            this.progress.budget.spend(facts.steps() * (1 + text.len() / 64))?;
            let excludes = |rule: &&Rule| matches!(&rule.test, Test::Enum(values) if !has(values, text));
            let passes = has(accepted, text) || facts.rules.iter().any(excludes);
            this.require(passes, "ENUM_NARROWED", format_args!("the reader lacks the writer's value {text}"))
        })
    }

    fn some_branch(&mut self, union: &'a Rule, facts: &Facts<'a>) -> Verdict {
        // Most branches keep their position, so the search begins there.
        let (before, after) = union.parts.split_at(facts.branch.min(union.parts.len()));
        self.any(after.iter().chain(before.iter().rev()), |this, branch| this.follows(*branch, facts))
    }

    /// Whether each of the writer's listed values, or else each of its types, has a branch of its own.
    fn branch_for_each(&mut self, union: &'a Rule, facts: &Facts<'a>) -> Verdict {
        let cases: Vec<_> = match facts.values_of(facts.types) {
            Some(values) => values.map(|value| (value.of_type, Some(std::slice::from_ref(value)))).collect(),
            None => (0..Types::BITS).map(|bit| (facts.types & 1 << bit, None)).filter(|case| case.0 != 0).collect(),
        };
        let mut narrowed = facts.copy(self.progress.budget)?;
        Ok(cases.len() > 1
            && self.all(cases, |this, case| {
                (narrowed.types, narrowed.values) = case;
                this.some_branch(union, &narrowed)
            })?)
    }

    fn union(&mut self, union: &'a Rule, facts: &Facts<'a>) -> Verdict {
        if self.some_branch(union, facts)?
            || facts.unions.is_empty() && self.attempt(|this| this.branch_for_each(union, facts))?
        {
            return Ok(true);
        }
        if !self.progress.is_reporting() {
            return Ok(false);
        }
        let types = type_names(facts.types);
        self.fail("MISSING_UNION_BRANCH", format_args!("no branch of the reader accepts the writer's {types}"))?;
        // The nearest branch of the same type probably has the cause.
        let count = union.parts.len();
        for position in (0..count).map(|offset| (facts.branch + offset) % count) {
            let branch = union.parts[position];
            if facts.types & !Facts::of(self.reader, &[branch], self.progress.budget)?.types == 0 {
                self.at(&[Index(position)], |this| this.follows(branch, facts))?;
                break;
            }
        }
        Ok(false)
    }

    fn swap(&mut self) {
        (self.reader, self.writer, self.swapped) = (self.writer, self.reader, !self.swapped);
    }

    fn not(&mut self, excluded: NodeId, facts: &Facts<'a>) -> Verdict {
        if Facts::of(self.reader, &[excluded], self.progress.budget)?.types & facts.types == 0 {
            return Ok(true);
        }
        self.swap();
        let known = facts.rules.iter().filter(|known| known.test == Test::Not);
        let found = self.any(known, |this, known| this.accepts(known.parts[0], &[excluded]));
        self.swap();
        self.require(found?, "NOT_WIDENED", format_args!("the reader excludes values that the writer does not"))
    }

    fn same_rule(&mut self, read: &'a Rule, written: &'a Rule) -> Verdict {
        self.progress.budget.spend(read.steps)?;
        Ok((read.keyword, read.parts.len(), &read.test) == (written.keyword, written.parts.len(), &written.test)
            && self.all(read.parts.iter().zip(&written.parts), |this, (read, written)| this.same(*read, *written))?)
    }

    /// Whether two subschemas differ only in annotations.
    fn same(&mut self, reader: NodeId, writer: NodeId) -> Verdict {
        let (read, written) = (&self.reader.nodes[reader], &self.writer.nodes[writer]);
        if (reader == ANY) != (writer == ANY) || read.len() != written.len() {
            return Ok(false);
        }
        self.once(Question::Same(self.swapped, reader, writer), |this| {
            this.at(&[], |this| {
                this.all(read.iter().zip(written), |this, (read, written)| this.same_rule(read, written))
            })
        })
    }
}

fn type_names(types: Types) -> String {
    let is_named = |named: Types| types & named != 0 && (named & NUMBER == 0 || named & FRACTION == types & FRACTION);
    let names: Vec<_> = TYPE_NAMES.iter().filter(|(_, named)| is_named(*named)).map(|(name, _)| *name).collect();
    if names.is_empty() { "nothing".into() } else { names.join(", ") }
}

//! What is known of a writer's values at one place: the rules of its subschemas there, through `allOf` and `$ref`.

use std::collections::BTreeSet;

use super::{ARRAY, Bound, Constant, Decimal, EVERY_TYPE, FRACTION, Model, NUMBER, NodeId, Rule, Test, Types};
use crate::schemas::{Budget, Error};

#[derive(Clone)]
pub(super) struct Facts<'a> {
    /// The possible types. With none, there is no value.
    pub(super) types: Types,
    /// The values are among these.
    pub(super) values: Option<&'a [Constant]>,
    pub(super) rules: Vec<&'a Rule>,
    /// The unions that may still be split into their branches.
    pub(super) unions: Vec<&'a Rule>,
    /// The position of the last branch that was chosen.
    pub(super) branch: usize,
    /// The length of the shortest closed tuple.
    tuple_length: Option<usize>,
    included: BTreeSet<NodeId>,
}

impl<'a> Facts<'a> {
    /// Returns the facts of the values that fit all these subschemas.
    pub(super) fn of(model: &'a Model, nodes: &[NodeId], budget: &mut Budget) -> Result<Self, Error> {
        let (rules, unions, included) = (Vec::new(), Vec::new(), BTreeSet::new());
        Self { types: EVERY_TYPE, values: None, rules, unions, branch: 0, tuple_length: None, included }
            .and(model, nodes, budget)
    }

    /// Returns a copy, and pays for its memory.
    pub(super) fn copy(&self, budget: &mut Budget) -> Result<Self, Error> {
        budget.spend(4 + 2 * (self.rules.len() + self.unions.len() + self.included.len()))?;
        Ok(self.clone())
    }

    /// Adds subschemas that the values fit too.
    pub(super) fn and(mut self, model: &'a Model, nodes: &[NodeId], budget: &mut Budget) -> Result<Self, Error> {
        let mut waiting = nodes.to_vec();
        while let Some(id) = waiting.pop() {
            budget.spend(2)?;
            if !self.included.insert(id) {
                continue;
            }
            for rule in &model.nodes[id] {
                budget.spend(1)?;
                match &rule.test {
                    Test::All => waiting.extend(&rule.parts),
                    Test::Union => self.unions.push(rule),
                    Test::Type(types) => self.types &= types,
                    _ => self.add(model, rule, budget)?,
                }
            }
        }
        Ok(self)
    }

    fn add(&mut self, model: &Model, rule: &'a Rule, budget: &mut Budget) -> Result<(), Error> {
        self.rules.push(rule);
        match &rule.test {
            Test::Enum(values) => {
                budget.spend(values.len())?;
                self.types &= values.iter().fold(0, |all, value| all | value.of_type);
                self.values = self.values.filter(|known| known.len() <= values.len()).or(Some(values));
            }
            Test::MultipleOf(divisor) if divisor.is_integer() => self.types &= !FRACTION,
            Test::Not => match model.nodes[rule.parts[0]][..] {
                [] => self.types = 0,
                [Rule { test: Test::Type(types), .. }] => self.types &= !types,
                _ => {}
            },
            Test::Items if model.is_false(rule.parts[rule.parts.len() - 1]) => {
                self.tuple_length = Some(self.tuple_length.unwrap_or(usize::MAX).min(rule.parts.len() - 1));
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the price of asking these facts about one name or value.
    pub(super) fn steps(&self) -> usize {
        1 + self.rules.len()
    }

    /// Returns the possible values of some types, if they are listed.
    pub(super) fn values_of(&self, types: Types) -> Option<impl Iterator<Item = &'a Constant> + use<'a>> {
        let types = types & self.types;
        Some(self.values?.iter().filter(move |value| value.of_type & types != 0))
    }

    pub(super) fn requires(&self, name: &str) -> bool {
        self.rules.iter().any(|rule| {
            matches!(&rule.test, Test::Required(names) if names.binary_search_by(|(one, _)| one.as_str().cmp(name)).is_ok())
        })
    }

    /// Whether the numbers, or the sizes of another type, are within a bound.
    pub(super) fn is_within(&self, types: Types, bound: Bound) -> bool {
        let tightened = |known: Bound| if types & self.types & FRACTION == 0 { known.for_integers() } else { known };
        let implies = |rule: &&Rule| {
            rule.applies_to == types && matches!(rule.test, Test::Bound(known) if bound.contains(tightened(known)))
        };
        let size =
            if bound.upper { self.tuple_length.filter(|_| types == ARRAY) } else { (types != NUMBER).then_some(0) };
        self.rules.iter().any(implies)
            || size.is_some_and(|size| bound.admits(Decimal::count(size)))
            || self.values_of(types).is_some_and(|mut values| values.all(|value| bound.admits(value.measure)))
    }

    pub(super) fn is_multiple_of(&self, divisor: Decimal) -> bool {
        self.rules.iter().any(|rule| matches!(rule.test, Test::MultipleOf(known) if known.is_multiple_of(divisor)))
            || self.types & FRACTION == 0 && Decimal::ONE.is_multiple_of(divisor)
            || self
                .values_of(NUMBER)
                .is_some_and(|mut values| values.all(|value| value.measure.is_multiple_of(divisor)))
    }
}

impl Model {
    /// Whether a subschema is `false`.
    pub(super) fn is_false(&self, id: NodeId) -> bool {
        matches!(self.nodes[id][..], [Rule { test: Test::Type(0), .. }])
    }
}

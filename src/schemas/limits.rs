//! The limits on the size, depth and work of a schema.

use super::{Error, Referenced};

/// The stack that parsing and comparing may need.
pub(crate) const STACK_BYTES: usize = 64 << 20;
/// The references that a schema may reach.
pub(crate) const MAX_REFERENCES: usize = 1000;
/// The text of a schema and of all that it reaches.
pub(crate) const MAX_TOTAL_BYTES: usize = 8 << 20;
/// One text as it is sent, with its white space.
pub(super) const MAX_TEXT_BYTES: usize = 2 << 20;
/// The nesting of JSON.
pub(super) const MAX_NESTING: usize = 100;
/// The nesting of types when names and `$ref`s are followed.
pub(super) const MAX_CHAIN: usize = 1000;
/// A full name in Avro or Protobuf. Each member of a namespace holds a copy of its name.
pub(super) const MAX_NAME_BYTES: usize = 512;
const MAX_ELEMENTS: usize = 250_000;
const MAX_STEPS: usize = 10_000_000;

pub(super) fn check_sizes(text: &str, references: &[Referenced<'_>]) -> Result<(), Error> {
    let sizes = || references.iter().map(|one| one.text.len()).chain([text.len()]);
    let problem = if references.len() > MAX_REFERENCES {
        format!("the schema reaches more than {MAX_REFERENCES} references")
    } else if sizes().any(|size| size > MAX_TEXT_BYTES) {
        format!("the schema or a reference has more than {MAX_TEXT_BYTES} bytes")
    } else if sizes().sum::<usize>() > MAX_TOTAL_BYTES {
        format!("the schema and its references have more than {MAX_TOTAL_BYTES} bytes")
    } else {
        return Ok(());
    };
    Err(Error::TooLarge(problem))
}

/// Counts the steps of one parse, or of all comparisons of one request.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    spent: usize,
}

impl Budget {
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Error> {
        self.spent = self.spent.saturating_add(steps);
        if self.spent > MAX_STEPS {
            return Err(Error::invalid(format!("the schema is too complex: it takes more than {MAX_STEPS} steps")));
        }
        Ok(())
    }

    /// Pays for comparing or looking up a text.
    pub(super) fn read(&mut self, text: &str) -> Result<(), Error> {
        self.spend(1 + text.len() / 64)
    }

    pub(super) fn spent(&self) -> usize {
        self.spent
    }
}

/// Counts the JSON values or Protobuf words of a schema and its references. Memory grows with these, not with bytes.
#[derive(Default)]
pub(super) struct Elements(usize);

impl Elements {
    pub(super) fn add(&mut self, count: usize) -> Result<(), Error> {
        self.0 += count;
        if self.0 > MAX_ELEMENTS {
            let message =
                format!("the schema is too complex: with its references it has more than {MAX_ELEMENTS} elements");
            return Err(Error::invalid(message));
        }
        Ok(())
    }

    pub(super) fn count(&self) -> usize {
        self.0
    }
}

/// Refuses a graph of `count` types with a path longer than [`MAX_CHAIN`]. An edge that closes a cycle ends a path.
pub(super) fn check_chains(count: usize, parts: &dyn Fn(usize) -> Vec<usize>) -> Result<(), Error> {
    fn height(at: usize, depth: usize, known: &mut [Option<usize>], parts: &dyn Fn(usize) -> Vec<usize>) -> usize {
        if let Some(height) = known[at] {
            return height;
        }
        if depth > MAX_CHAIN {
            return 1;
        }
        known[at] = Some(0);
        let below = parts(at).into_iter().map(|part| height(part, depth + 1, known, parts)).max();
        *known[at].insert(1 + below.unwrap_or(0))
    }
    let mut known = vec![None; count];
    if (0..count).any(|at| height(at, 0, &mut known, parts) > MAX_CHAIN) {
        return Err(Error::invalid(format!("types refer to each other more than {MAX_CHAIN} levels deep")));
    }
    Ok(())
}

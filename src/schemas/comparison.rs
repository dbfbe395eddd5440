//! What the comparisons of all formats share: the path, the findings, and the verdicts on recursive types.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::limits::MAX_CHAIN;
use super::{Budget, Error, printable};

const MAX_FINDINGS: usize = 20;
/// Two cycles of different lengths lead deeper than either schema is.
const MAX_DEPTH: usize = 3 * MAX_CHAIN;
/// The price of remembering a verdict, which bounds their memory.
const VERDICT_STEPS: usize = 25;

/// One reason why a reader cannot read a writer's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Incompatibility {
    pub(crate) path: String,
    pub(crate) rule: &'static str,
    pub(crate) detail: String,
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} at {}: {}", self.rule, self.path, self.detail)
    }
}

/// Whether the reader accepts the writer, unless a limit was reached.
pub(super) type Verdict = Result<bool, Error>;

/// One part of a path.
#[derive(Clone, Copy)]
pub(super) enum Segment<'a> {
    Name(&'a str),
    Index(usize),
}

/// Returns a path as a JSON pointer.
pub(super) fn pointer(path: &[Segment<'_>]) -> String {
    let parts = path.iter().map(|segment| match segment {
        Segment::Name(name) => name[..name.floor_char_boundary(200)].replace('~', "~0").replace('/', "~1"),
        Segment::Index(index) => index.to_string(),
    });
    printable(&format!("/{}", parts.collect::<Vec<_>>().join("/")))
}

/// The state of one comparison. A `Pair` names a type of each side.
pub(super) struct Progress<'a, Pair> {
    pub(super) budget: &'a mut Budget,
    pub(super) findings: Vec<Incompatibility>,
    path: Vec<Segment<'a>>,
    depth: usize,
    /// An alternative is being tried, so a failure is not a finding.
    trying: bool,
    verdicts: BTreeMap<Pair, bool>,
    /// The pairs that count as compatible, in the order in which their comparisons began.
    assumed: Vec<Pair>,
    reported: BTreeSet<Pair>,
}

impl<'a, Pair> Progress<'a, Pair> {
    pub(super) fn new(budget: &'a mut Budget) -> Self {
        let (verdicts, reported) = (BTreeMap::new(), BTreeSet::new());
        Self { budget, findings: vec![], path: vec![], depth: 0, trying: false, verdicts, assumed: vec![], reported }
    }

    pub(super) fn is_reporting(&self) -> bool {
        !self.trying && self.findings.len() < MAX_FINDINGS
    }
}

/// A walk over two schemas. Outside [`Self::attempt`], every verdict of `false` must come from [`Self::fail`].
pub(super) trait Comparison<'a>: Sized {
    type Pair: Clone + Ord;

    fn progress(&mut self) -> &mut Progress<'a, Self::Pair>;

    /// Records a finding at the current path.
    fn fail(&mut self, rule: &'static str, detail: fmt::Arguments<'_>) -> Verdict {
        let progress = self.progress();
        if progress.is_reporting() {
            let (path, detail) = (pointer(&progress.path), printable(&detail.to_string()));
            progress.findings.push(Incompatibility { path, rule, detail });
        }
        Ok(false)
    }

    /// Fails unless the condition holds.
    fn require(&mut self, condition: bool, rule: &'static str, detail: fmt::Arguments<'_>) -> Verdict {
        if condition { Ok(true) } else { self.fail(rule, detail) }
    }

    /// Runs a check one level deeper. Every recursion passes through here.
    fn at(&mut self, segments: &[Segment<'a>], check: impl FnOnce(&mut Self) -> Verdict) -> Verdict {
        let progress = self.progress();
        if progress.depth == MAX_DEPTH {
            return Err(Error::invalid(format!("comparing the schemas leads more than {MAX_DEPTH} levels deep")));
        }
        progress.budget.spend(1)?;
        progress.depth += 1;
        progress.path.extend_from_slice(segments);
        let verdict = check(self);
        let progress = self.progress();
        progress.depth -= 1;
        progress.path.truncate(progress.path.len() - segments.len());
        verdict
    }

    /// Runs a check without recording findings.
    fn attempt(&mut self, check: impl FnOnce(&mut Self) -> Verdict) -> Verdict {
        let before = std::mem::replace(&mut self.progress().trying, true);
        let verdict = check(self);
        self.progress().trying = before;
        verdict
    }

    /// Whether every item passes. It goes on after a failure only to find more.
    fn all<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut check: impl FnMut(&mut Self, T) -> Verdict,
    ) -> Verdict {
        let mut passed = true;
        for item in items {
            self.progress().budget.spend(1)?;
            passed &= check(self, item)?;
            if !passed && !self.progress().is_reporting() {
                break;
            }
        }
        Ok(passed)
    }

    /// Whether some item passes. It records no findings.
    fn any<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut check: impl FnMut(&mut Self, T) -> Verdict,
    ) -> Verdict {
        Ok(!self.attempt(|this| this.all(items, |this, item| Ok(!check(this, item)?)))?)
    }

    /// Checks a pair unless its verdict is known. Inside its own check it counts as compatible, which ends recursion.
    /// If it then fails, the verdicts that may rest on that assumption are forgotten.
    fn once(&mut self, pair: Self::Pair, check: impl FnOnce(&mut Self) -> Verdict) -> Verdict {
        let progress = self.progress();
        let reporting = progress.is_reporting();
        match progress.verdicts.get(&pair) {
            Some(false) if reporting && !progress.reported.contains(&pair) => {}
            Some(&verdict) => return Ok(verdict),
            None => {}
        }
        progress.budget.spend(VERDICT_STEPS)?;
        let start = progress.assumed.len();
        progress.assumed.push(pair.clone());
        progress.verdicts.insert(pair.clone(), true);
        if check(self)? {
            return Ok(true);
        }
        let progress = self.progress();
        for assumed in progress.assumed.drain(start..) {
            progress.verdicts.remove(&assumed);
        }
        if reporting {
            progress.reported.insert(pair.clone());
        }
        progress.verdicts.insert(pair, false);
        Ok(false)
    }
}

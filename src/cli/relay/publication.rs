//! Decides whether a publication can have omitted rows, or sent those of another table. It is pure.
//!
//! PostgreSQL does both without an error.

use serde::{Deserialize, Serialize};

use super::position::Lsn;

/// A position keeps this many later names of its table, and this many former tables.
const KEPT_MAX: usize = 6;

/// What a position keeps of the publication, to compare it with later.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Publication {
    /// The OID of the table's row in `pg_publication_rel`. A table that leaves and returns gets a new one.
    pub entry: u32,
    pub table: u32,
    /// The table's schema and name at `init`.
    pub schema: String,
    pub name: String,
    /// The transaction that last changed the publication's own row.
    pub xmin: u32,
    /// Whether the table is known to have no partitions, so that each of its rows has its OID.
    #[serde(default)]
    pub is_plain: bool,
    /// A migration may put another table in the place of any of these.
    #[serde(default)]
    pub later_names: Vec<(String, String)>,
    /// The end of the log when `init --at` accepted these values.
    #[serde(default)]
    pub accepted_at: Lsn,
    /// The tables that were the outbox before that, each with its `is_plain`. The slot may still have their rows.
    #[serde(default)]
    pub former: Vec<(u32, bool)>,
}

fn keep<T>(latest: &mut Vec<T>, next: T) {
    latest.push(next);
    latest.drain(..latest.len().saturating_sub(KEPT_MAX));
}

impl Publication {
    /// Returns every schema and name that no other table may take.
    pub fn names(&self) -> impl Iterator<Item = (&str, &str)> {
        let later = self.later_names.iter().map(|(schema, name)| (&**schema, &**name));
        std::iter::once((&*self.schema, &*self.name)).chain(later)
    }

    fn note_name(&mut self, schema: &str, name: &str) {
        if !self.names().any(|known| known == (schema, name)) {
            keep(&mut self.later_names, (schema.to_owned(), name.to_owned()));
        }
    }

    /// Notes how the stream calls a table. That tells of a name that came and went between two checks.
    pub fn note_description(&mut self, table: u32, (schema, name): (&str, &str), commit: Lsn) {
        if table == self.table && commit >= self.accepted_at {
            self.note_name(schema, name);
        }
    }

    /// Returns whether a row of this table, in the transaction that commits at `commit`, belongs to the outbox.
    pub fn has(&self, table: u32, commit: Lsn) -> bool {
        let former = self.former.iter().copied().filter(|_| commit < self.accepted_at);
        former.chain([(self.table, self.is_plain)]).any(|(known, is_plain)| known == table || !is_plain)
    }

    /// Returns the values with which these replace `old`, for a relay that goes on at `from`.
    pub fn replacing(mut self, old: &Self, from: Lsn, log_end: Lsn) -> Self {
        self.accepted_at = log_end;
        self.former = if from < old.accepted_at { old.former.clone() } else { Vec::new() };
        if old.table != self.table {
            keep(&mut self.former, (old.table, old.is_plain));
        }
        self
    }
}

/// What the catalog says now of a publication with the inserts of exactly one table.
#[derive(Clone, Debug)]
pub(super) struct Found {
    /// It has the table's present name.
    pub publication: Publication,
    /// A name of the table that another one has now.
    pub taken: Option<String>,
    /// A child table whose rows are not published.
    pub unpublished_child: Option<String>,
}

impl Found {
    /// Returns the values to keep from now on.
    ///
    /// # Errors
    /// With the reason why rows may have been omitted.
    pub fn compared_with(self, known: Option<&Publication>) -> Result<Publication, String> {
        let (now, known) = (&self.publication, known.unwrap_or(&self.publication));
        if now.entry != known.entry {
            Err("the table has left the publication, or one of them was created again".to_owned())
        } else if now.xmin != known.xmin {
            Err("the publication was altered, so it may have omitted inserts for a while".to_owned())
        } else if let Some(name) = &self.taken {
            Err(format!("another table has taken the name {name}, and is not published"))
        } else if let Some(child) = &self.unpublished_child {
            Err(format!("the child table {child} is not published: it is unlogged, foreign or no partition"))
        } else {
            let mut kept = Publication { is_plain: now.is_plain, ..known.clone() };
            kept.note_name(&now.schema, &now.name);
            Ok(kept)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known() -> Publication {
        let (schema, name) = ("public".to_owned(), "outbox".to_owned());
        Publication { entry: 1, table: 2, schema, name, xmin: 3, is_plain: true, ..Publication::default() }
    }

    fn compared(change: fn(&mut Found)) -> Result<Publication, String> {
        let mut found = Found { publication: known(), taken: None, unpublished_child: None };
        change(&mut found);
        found.compared_with(Some(&known()))
    }

    #[test]
    fn a_renamed_table_passes_and_keeps_its_first_name_and_its_latest_ones() {
        let mut renamed = compared(|it| it.publication.name = "events".into()).unwrap();
        assert!(renamed.names().eq([("public", "outbox"), ("public", "events")]));
        (0..20).for_each(|number| renamed.note_description(2, ("public", &number.to_string()), Lsn(9)));
        assert!(renamed.names().map(|it| it.1).eq(["outbox", "14", "15", "16", "17", "18", "19"]));
    }

    #[test]
    fn every_change_that_can_omit_rows_fails() {
        let changes: [fn(&mut Found); 4] = [
            |it| it.publication.entry = 7,
            |it| it.publication.xmin = 7,
            |it| it.taken = Some("public.outbox".into()),
            |it| it.unpublished_child = Some("child".into()),
        ];
        assert_eq!(changes.map(|change| compared(change).is_err()), [true; 4]);
    }

    #[test]
    fn a_replaced_table_counts_only_until_its_replacement_was_accepted() {
        let mut next = Publication { table: 5, ..known() }.replacing(&known(), Lsn(10), Lsn(20));
        assert_eq!(
            [(2, 19), (2, 20), (5, 20), (7, 19)].map(|it| next.has(it.0, Lsn(it.1))),
            [true, false, true, false]
        );
        next.note_description(5, ("public", "before"), Lsn(19));
        assert_eq!(next.names().count(), 1);
        assert_eq!(next.clone().replacing(&next, Lsn(15), Lsn(30)).former, [(2, true)]);
        assert_eq!(next.clone().replacing(&next, Lsn(25), Lsn(30)).former, []);
    }
}

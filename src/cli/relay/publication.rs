//! Decides whether a publication can have omitted rows, which PostgreSQL does without an error. It is pure.

use serde::{Deserialize, Serialize};

/// What a position keeps of the publication, to compare it with later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Publication {
    /// The OID of the table's row in `pg_publication_rel`. A table that leaves and returns gets a new one.
    pub entry: u32,
    pub table: u32,
    /// The table's schema and name at `init`.
    pub schema: String,
    pub name: String,
    /// The transaction that last changed the publication's own row.
    pub xmin: u32,
    pub owner: u32,
}

/// What the catalog says now of a publication with the inserts of exactly one table.
#[derive(Clone, Debug)]
pub(super) struct Found {
    /// It has the table's present name.
    pub publication: Publication,
    /// The table that has the name from `init`.
    pub named: Option<u32>,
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
        } else if now.xmin != known.xmin && now.owner == known.owner {
            Err("the publication was altered, so it may have omitted inserts for a while".to_owned())
        } else if self.named.is_some_and(|table| table != now.table) {
            Err(format!("another table has taken the name {}.{}, and is not published", known.schema, known.name))
        } else if let Some(child) = &self.unpublished_child {
            Err(format!("the child table {child} is not published: it is unlogged, foreign or no partition"))
        } else {
            Ok(Publication { xmin: now.xmin, owner: now.owner, ..known.clone() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compared(change: fn(&mut Found)) -> Result<Publication, String> {
        let (schema, name) = ("public".to_owned(), "outbox".to_owned());
        let known = Publication { entry: 1, table: 2, schema, name, xmin: 3, owner: 4 };
        let mut found = Found { publication: known.clone(), named: Some(2), unpublished_child: None };
        change(&mut found);
        found.compared_with(Some(&known))
    }

    #[test]
    fn a_new_owner_and_a_renamed_table_pass() {
        let owned = compared(|it| (it.publication.xmin, it.publication.owner) = (5, 6)).unwrap();
        assert_eq!((owned.xmin, owned.owner), (5, 6));
        assert_eq!(compared(|it| (it.publication.name, it.named) = ("events".into(), None)).unwrap().name, "outbox");
    }

    #[test]
    fn every_change_that_can_omit_rows_fails() {
        let changes: [fn(&mut Found); 4] = [
            |it| it.publication.entry = 7,
            |it| it.publication.xmin = 7,
            |it| it.named = Some(7),
            |it| it.unpublished_child = Some("child".into()),
        ];
        assert_eq!(changes.map(|change| compared(change).is_err()), [true; 4]);
    }
}

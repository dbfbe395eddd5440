//! Refuses a partitioned table whose rows can move, and prints the ways to make it safe. It is pure.
//!
//! The stream shows a row that moves to another partition as an insert, or exactly as an application's DELETE and
//! INSERT. So the relay could only repeat the row, or risk losing an event.

use serde::Deserialize;

use super::failure::Failure;
use crate::types::relay::Cause;

/// A partitioned table that lacks a trigger. All names are quoted for SQL.
#[derive(Debug, Deserialize)]
pub(super) struct Unguarded {
    table: String,
    schema: String,
    /// The columns that choose a partition, at any level.
    keys: Vec<String>,
    /// The default partitions without their trigger.
    defaults: Vec<String>,
    /// The first partitions, if the table is partitioned by list.
    lists: Vec<String>,
    /// The publication's WHERE clause.
    filter: Option<String>,
}

impl Unguarded {
    /// Returns the stop of the relay `name`, which may have a position already.
    pub fn stop(&self, name: &str, has_position: bool) -> Failure {
        let Self { table, schema, keys, defaults, lists, filter } = self;
        let function = format!("{schema}.katomic_relay_stays()");
        let changes =
            Vec::from_iter(keys.iter().map(|key| format!("OLD.{key}::text IS DISTINCT FROM NEW.{key}::text")));
        let mut lines = vec![
            "If these columns never change, add triggers that refuse a move:".to_owned(),
            format!(
                "    CREATE OR REPLACE FUNCTION {function} RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE \
                 'a row of % must stay there, or katomic relay would send it again', TG_TABLE_NAME; END$$;"
            ),
            // Triggers fire in the order of their names, so this one sees what the others have changed.
            format!(
                "    CREATE OR REPLACE TRIGGER zz_katomic_relay BEFORE UPDATE ON {table} FOR EACH ROW WHEN ({}) \
                 EXECUTE FUNCTION {function};",
                changes.join(" OR ")
            ),
        ];
        let on_default = "    CREATE OR REPLACE TRIGGER zz_katomic_relay_default BEFORE DELETE ON";
        lines.extend(defaults.iter().map(|it| format!("{on_default} {it} EXECUTE FUNCTION {function};")));
        if !defaults.is_empty() {
            lines
                .push("A DELETE that names a default partition then fails, so that no tool moves its rows.".to_owned());
        }
        if !lists.is_empty() {
            lines.push("If they hold a row's state, publish only the partition for new rows, with one of:".to_owned());
            let filter = filter.as_ref().map_or(String::new(), |filter| format!(" WHERE ({filter})"));
            let publish = |partition| format!("    ALTER PUBLICATION \"{name}\" SET TABLE {partition}{filter};");
            lines.extend(lists.iter().map(publish));
            lines.extend(
                has_position.then(|| format!("After that statement, run `katomic relay init {name} --at slot`.")),
            );
        }
        lines.extend(has_position.then(|| "A row that has moved since the last relayed one is sent again.".to_owned()));
        let cause =
            format!("the rows of {table} can move to another partition by {}, which repeats them", keys.join(", "));
        Failure::stop(Cause::Table, cause, lines.join("\n"))
    }
}

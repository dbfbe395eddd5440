//! The statements about the publication and its table.

use postgres_protocol::escape::escape_literal;

use super::Postgres;
use super::connection::{Error, RESPONSE_WITHIN, Row, field, is_true};
use super::log::Standbys;
use super::pgoutput::{Column, Kind};
use crate::cli::relay::failure::{Failure, Stop, WayOn};
use crate::cli::relay::moves::Unguarded;
use crate::cli::relay::publication::{Found, Publication};
use crate::types::relay::Cause;

/// Both statements take the publication's name. They read `pg_inherits`, because `pg_partition_tree` waits for locks.
///
/// `publication` also takes the schemas and the names that no other table may have. `moves` returns an [`Unguarded`] if
/// a partitioned table lacks a trigger. `pg_depend` has the columns of each partition key, and of a trigger's
/// condition.
pub(super) const PREPARE: &str = "SET plan_cache_mode = force_generic_plan; SET jit = off; SET enable_seqscan = off;
    PREPARE publication (name, name[], name[]) AS
    SELECT p.pubinsert AND NOT p.puballtables
            AND NOT EXISTS (SELECT FROM pg_publication_namespace WHERE pnpubid = p.oid),
        r.oid, r.prrelid, n.nspname, c.relname, p.xmin, c.relkind <> 'p',
        (SELECT min(w.schema || '.' || w.name) FROM unnest($2, $3) w (schema, name) WHERE (
            SELECT oid <> r.prrelid AND relkind IN ('r', 'p', 'f') FROM pg_class
            WHERE relname = w.name AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = w.schema))),
        (WITH RECURSIVE below AS (SELECT inhrelid FROM pg_inherits WHERE inhparent = r.prrelid
            UNION SELECT i.inhrelid FROM pg_inherits i JOIN below ON i.inhparent = below.inhrelid)
            SELECT min(inhrelid::regclass::text) FROM below WHERE (
                SELECT relpersistence <> 'p' OR relkind = 'f' OR NOT relispartition
                FROM pg_class WHERE oid = inhrelid)),
        current_setting('synchronous_standby_names'), current_setting('application_name')
    FROM pg_publication p LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid
        LEFT JOIN pg_class c ON c.oid = r.prrelid LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE p.pubname = $1 LIMIT 2;

    PREPARE moves (name) AS
    WITH RECURSIVE root AS (SELECT prrelid AS oid, prqual, partstrat FROM pg_publication p
            JOIN pg_publication_rel ON prpubid = p.oid JOIN pg_partitioned_table ON partrelid = prrelid
            WHERE pubname = $1 LIMIT 1),
        tree AS (SELECT oid FROM root UNION ALL SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = oid),
        parents AS (SELECT oid, partdefid FROM tree JOIN pg_partitioned_table ON partrelid = oid),
        keys AS (SELECT DISTINCT attname FROM parents
            JOIN pg_depend ON classid = 'pg_class'::regclass AND objid = oid AND refobjid = oid AND deptype = 'i'
            JOIN pg_attribute ON attrelid = oid AND attnum = objsubid),
        guarded AS (SELECT attname FROM root JOIN pg_trigger t ON tgrelid = root.oid AND tgname = 'zz_katomic_relay'
            JOIN pg_depend ON classid = 'pg_trigger'::regclass AND objid = t.oid AND refobjid = root.oid
            JOIN pg_attribute ON attrelid = root.oid AND attnum = refobjsubid),
        defaults AS (SELECT partdefid::regclass::text FROM parents WHERE partdefid <> 0 AND (
            SELECT tgenabled IN ('O', 'A') FROM pg_trigger
            WHERE tgrelid = partdefid AND tgname = 'zz_katomic_relay_default') IS NOT TRUE)
    SELECT json_build_object('table', oid::regclass::text, 'filter', pg_get_expr(prqual, oid),
        'schema', (SELECT relnamespace::regnamespace::text FROM pg_class c WHERE c.oid = root.oid),
        'keys', ARRAY(SELECT quote_ident(attname) FROM keys ORDER BY 1), 'defaults', ARRAY(TABLE defaults),
        'lists', ARRAY(SELECT inhrelid::regclass::text FROM pg_inherits WHERE inhparent = oid AND partstrat = 'l'
            ORDER BY inhrelid LIMIT 5))
    FROM root WHERE EXISTS (TABLE defaults) OR EXISTS (SELECT FROM keys WHERE attname NOT IN (TABLE guarded))
        OR EXISTS (SELECT FROM tree WHERE (SELECT tgenabled IN ('O', 'A') FROM pg_trigger
            WHERE tgrelid = tree.oid AND tgname = 'zz_katomic_relay') IS NOT TRUE)";

impl Postgres {
    /// Returns the columns of the published table. A table that was dropped has none.
    pub fn columns(&mut self, publication: &Publication) -> Result<Vec<Column>, Error> {
        // From version 18 on, a publication can have stored generated columns.
        let rows = self.queries.query(&format!(
            "SELECT attname, (WITH RECURSIVE base (oid, depth) AS (SELECT atttypid, 0 UNION ALL
                    SELECT typbasetype, depth + 1 FROM pg_type JOIN base USING (oid) WHERE typtype = 'd')
                    SELECT oid FROM base ORDER BY depth DESC LIMIT 1),
                (prattrs IS NULL OR attnum = ANY (prattrs::int2[])) AND (attgenerated = ''
                    OR attgenerated = 's' AND (prattrs IS NOT NULL OR to_jsonb(p) ->> 'pubgencols' = 's'))
            FROM pg_publication_rel r JOIN pg_publication p ON p.oid = prpubid JOIN pg_attribute ON attrelid = prrelid
            WHERE r.oid = {} AND attnum > 0 AND NOT attisdropped ORDER BY attnum",
            publication.entry
        ))?;
        let column = |row: &[Row]| {
            let kind = if is_true(row, 2)? { Kind::of_type(field(row, 1)?) } else { Kind::Unpublished };
            Ok(Column { name: field(row, 0)?, kind })
        };
        rows.chunks(1).map(column).collect()
    }

    /// Returns whether the table has the constraint that `init` suggests.
    pub fn has_topic_constraint(&mut self, table: u32) -> Result<bool, Error> {
        let select = format!("SELECT FROM pg_constraint WHERE conrelid = {table} AND conname = 'katomic_relay_topic'");
        Ok(!self.queries.query(&select)?.is_empty())
    }

    /// Checks the publication, and returns the values to keep. See [`Self::publication`].
    pub fn check(&mut self, known: Option<&Publication>) -> Result<Publication, Failure> {
        self.ask_for_publication(known)?;
        Ok(self.publication(known)?.0)
    }

    /// Begins to check the publication. [`Self::publication`] must follow.
    pub fn ask_for_publication(&mut self, known: Option<&Publication>) -> Result<(), Error> {
        let names = known.into_iter().flat_map(Publication::names);
        let (schemas, names): (Vec<_>, Vec<_>) = names.map(|it| (escape_literal(it.0), escape_literal(it.1))).unzip();
        let (name, schemas, names) = (escape_literal(&self.name), schemas.join(", "), names.join(", "));
        self.queries.ask(&format!("EXECUTE publication({name}, ARRAY[{schemas}]::name[], ARRAY[{names}]::name[])"))?;
        if known.is_some_and(|it| it.is_plain) { Ok(()) } else { self.queries.ask(&format!("EXECUTE moves({name})")) }
    }

    /// Returns the values for the next position, or a stop if rows may have been omitted since `known`, or can move.
    pub fn publication(&mut self, known: Option<&Publication>) -> Result<(Publication, Standbys), Failure> {
        let (rows, name) = (self.queries.rows(Some(RESPONSE_WITHIN))?, &self.name);
        let is_plain = known.is_some_and(|it| it.is_plain);
        let moves = if is_plain { Vec::new() } else { self.queries.rows(Some(RESPONSE_WITHIN))? };
        let checked = match rows.len() {
            0 => Err(format!("the database has no publication {name}")),
            1 if is_true(&rows, 0)? && field::<u32>(&rows, 1).is_ok() => found(&rows)?.compared_with(known),
            _ => Err(format!("the publication {name} does not publish the inserts of exactly one table")),
        };
        let publication = checked.map_err(|cause| match known {
            Some(_) => Stop::gap(cause, WayOn::Unpublished).into(),
            None => {
                let create = format!("CREATE PUBLICATION {name} FOR TABLE outbox WITH (publish = 'insert')");
                Failure::stop(
                    Cause::Table,
                    cause,
                    format!("Give the table a publication of its own, as with `{create}`."),
                )
            }
        })?;
        if !moves.is_empty() {
            let unguarded = serde_json::from_str::<Unguarded>(&field::<String>(&moves, 0)?);
            return Err(unguarded.map_err(|_| Error::unexpected(b'D'))?.stop(name, known.is_some()));
        }
        Ok((publication, Standbys::of(&field::<String>(&rows, 9)?, &field::<String>(&rows, 10)?)))
    }
}

fn found(rows: &[Row]) -> Result<Found, Error> {
    let publication = Publication {
        entry: field(rows, 1)?,
        table: field(rows, 2)?,
        schema: field(rows, 3)?,
        name: field(rows, 4)?,
        xmin: field(rows, 5)?,
        is_plain: is_true(rows, 6)?,
        ..Publication::default()
    };
    let name = |at| field::<String>(rows, at).map(|name| Some(name).filter(|name| !name.is_empty()));
    Ok(Found { publication, taken: name(7)?, unpublished_child: name(8)? })
}

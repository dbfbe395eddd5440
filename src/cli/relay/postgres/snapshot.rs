//! The statements of `init` that read the table's rows, and that create the slot at exactly those rows.
//!
//! The slot is temporary at first, so an `init` that is killed leaves none behind. Its snapshot has the transactions
//! before the slot's LSN, and its stream all others. The rows are read on the stream's connection, which gives each
//! value the same text as the stream does.

use bytes::Bytes;
use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::connection::{Error, Row, field, is_true};
use super::pgoutput::{Column, Kind};
use super::{Postgres, VERSION_17};
use crate::cli::relay::position::Lsn;
use crate::cli::relay::publication::Publication;

/// With `row_security` off, a policy that would hide rows is an error.
const BEGIN: &str = "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ; SET LOCAL row_security = off";
const FETCH: &str = "FETCH 2000 FROM existing";
/// The order of the transactions that last wrote the rows, and of the rows in each.
const WRITTEN_ORDER: &str = "age(xmin) DESC, cmin::text::int8, tableoid, ctid";

/// The published table. Its texts are SQL.
pub(in crate::cli::relay) struct Table {
    oid: u32,
    pub name: String,
    /// The publication's row filter.
    condition: String,
    /// Whether the user can read all rows.
    pub is_readable: bool,
    pub columns: Vec<Column>,
    order: String,
}

impl Table {
    /// Orders the rows by these columns, and keeps those whose first column is at least `from`.
    pub fn choose(&mut self, order_by: &[String], from: Option<&str>) {
        let columns = Vec::from_iter(order_by.iter().map(|column| escape_identifier(column)));
        if let Some((column, from)) = columns.first().zip(from) {
            self.condition = format!("({}) AND {column} >= {}", self.condition, escape_literal(from));
        }
        self.order = String::from_iter(columns.iter().map(|column| format!("{column}, "))) + WRITTEN_ORDER;
    }

    fn rows(&self) -> String {
        format!("FROM {} WHERE {}", self.name, self.condition)
    }

    /// Returns a query's source with the table and its partitions.
    fn tree(&self) -> String {
        let oid = self.oid;
        format!("FROM pg_class WHERE oid = ANY ({oid}::oid || ARRAY(SELECT relid::oid FROM pg_partition_tree({oid})))")
    }
}

impl Postgres {
    pub fn table(&mut self, publication: &Publication) -> Result<Table, Error> {
        let rows = self.queries.query(&format!(
            "SELECT prrelid::regclass, coalesce(pg_get_expr(prqual, prrelid), 'true'),
                has_table_privilege(prrelid, 'SELECT') AND has_schema_privilege(relnamespace, 'USAGE')
                AND NOT row_security_active(prrelid)
            FROM pg_publication_rel r JOIN pg_class c ON c.oid = prrelid WHERE r.oid = {}",
            publication.entry
        ))?;
        let (name, condition, is_readable) = (field(&rows, 0)?, field(&rows, 1)?, is_true(&rows, 2)?);
        let (oid, columns, order) = (publication.table, self.columns(publication)?, WRITTEN_ORDER.to_owned());
        Ok(Table { oid, name, condition, is_readable, columns, order })
    }

    /// Runs statements that may wait for locks, or read the whole table.
    fn patiently(&mut self, sql: &str) -> Result<Vec<Row>, Error> {
        self.stream.ask(sql).and_then(|()| self.stream.rows(None))
    }

    /// Without the right to read it, only a table whose files are empty counts as empty.
    pub fn has_rows(&mut self, table: &Table) -> Result<bool, Error> {
        let rows = if table.is_readable { table.rows() } else { table.tree() + " AND pg_relation_size(oid) > 0" };
        is_true(&self.patiently(&format!("SELECT EXISTS (SELECT {rows})"))?, 0)
    }

    /// Begins a snapshot without a slot.
    pub fn begin_snapshot(&mut self) -> Result<(), Error> {
        self.stream.query(BEGIN).map(drop)
    }

    /// Waits for all open transactions, without a deadline. Returns the temporary slot's name and LSN.
    pub fn begin_snapshot_with_slot(&mut self) -> Result<(String, Lsn), Error> {
        let prefix = format!("katomic_init_{:.8}_", blake3::hash(self.name.as_bytes()).to_hex());
        let temporary = format!("{prefix}{}", field::<u32>(&self.stream.query("SELECT pg_backend_pid()")?, 0)?);
        // The backend of a killed `init` may still wait, and hold a slot.
        self.queries.query(&format!(
            "SELECT pg_terminate_backend(pid, 10000) FROM pg_replication_slots JOIN pg_stat_activity ON pid = active_pid
            WHERE temporary AND starts_with(slot_name, '{prefix}') AND usename = current_user"
        ))?;
        self.begin_snapshot()?;
        let create = format!("CREATE_REPLICATION_SLOT {temporary} TEMPORARY LOGICAL pgoutput (SNAPSHOT 'use')");
        Ok((temporary, field(&self.patiently(&create)?, 1)?))
    }

    /// Counts the rows, which also locks the table against changes of its files.
    pub fn count(&mut self, table: &Table) -> Result<u64, Error> {
        field(&self.patiently(&format!("SELECT count(*) {}", table.rows()))?, 0)
    }

    /// Returns whether the table has been given new files since the snapshot, in which it can then look empty.
    pub fn was_rewritten(&mut self, table: &Table) -> Result<bool, Error> {
        let changed = format!("SELECT bool_or(relfilenode <> pg_relation_filenode(oid)) {}", table.tree());
        is_true(&self.patiently(&changed)?, 0)
    }

    /// Begins to read the published columns of the rows. A further call begins again with the first row.
    pub fn open_rows(&mut self, table: &Table) -> Result<(), Error> {
        let column =
            |it: &Column| if it.kind == Kind::Unpublished { "NULL".into() } else { escape_identifier(&it.name) };
        let columns = Vec::from_iter(table.columns.iter().map(column)).join(", ");
        let select = format!("SELECT {columns} {} ORDER BY {}", table.rows(), table.order);
        self.patiently(&format!("CLOSE ALL; DECLARE existing NO SCROLL CURSOR FOR {select}")).map(drop)
    }

    /// Asks for more rows, which [`Self::next_row`] then returns until it returns None.
    pub fn fetch_rows(&mut self) -> Result<(), Error> {
        self.stream.ask(FETCH)
    }

    pub fn next_row(&mut self) -> Result<Option<Bytes>, Error> {
        self.stream.next_row(None)
    }

    /// Ends the snapshot, and makes the relay's slot from the temporary one.
    pub fn keep_slot(&mut self, temporary: &str) -> Result<(), Error> {
        self.stream.query("COMMIT")?;
        // Patroni creates a slot that it has in its list.
        self.drop_slot()?;
        // This session has the lock, so no other `init` can begin before the copy exists.
        let name = escape_literal(&self.name);
        self.queries.query(&format!("SELECT pg_copy_logical_replication_slot('{temporary}', {name}, false)"))?;
        self.stream.query(&format!("DROP_REPLICATION_SLOT {temporary}"))?;
        if self.version >= VERSION_17 {
            self.stream.query(&format!("ALTER_REPLICATION_SLOT {} (FAILOVER true)", escape_identifier(&self.name)))?;
        }
        Ok(())
    }
}

//! Sends the rows of a snapshot in one Kafka transaction, which the caller commits with the position.

use std::time::{Duration, Instant};

use super::{Init, refusal};
use crate::cli::output::{counted, warn};
use crate::cli::relay::decisions::{Caution, LONG_TRANSACTION_TIMEOUT_MS, Piece};
use crate::cli::relay::failure::{Cost, Failure, Fault, Stop};
use crate::cli::relay::position::{Lsn, Position};
use crate::cli::relay::postgres::connection::{Error, texts};
use crate::cli::relay::postgres::log::Standbys;
use crate::cli::relay::postgres::snapshot::Table;
use crate::cli::relay::records::Row;
use crate::types::relay::Cause;

const PROGRESS_EVERY: Duration = Duration::from_secs(2);
/// It leaves time to copy the slot and to commit.
const SEND_WITHIN: Duration = Duration::from_millis(LONG_TRANSACTION_TIMEOUT_MS - 10_000);

/// One attempt to send all rows.
struct Sending<'a> {
    table: &'a Table,
    caution: &'a mut Caution,
    /// The anchor's LSN if bad rows become dead letters.
    set_aside: Lsn,
    piece: Piece,
    total: u64,
    sent: u64,
    dead_letters: usize,
    began: Instant,
    shown: Instant,
}

fn bad_row(stop: Stop) -> Failure {
    let remedy = "Nothing was sent. Change the topic's settings or the flags, and repeat the command. Or add \
                  `--set-aside now`, which sends the other rows, and makes dead letters of the bad ones.";
    Failure::stop(stop.kind, stop.cause, remedy)
}

impl Init<'_> {
    /// Leaves a transaction open, and returns how many rows it has. Adds its dead letters to the position's.
    pub(super) fn send_existing(&mut self, table: &Table, position: &mut Position) -> Result<u64, Failure> {
        let (anchor, mut caution) = (position.anchor, Caution::of_relay(self.relay.name));
        // Counting also keeps a rewrite from coming after the check.
        let total = if self.sends_rows() && table.is_readable { self.postgres.count(table)? } else { 0 };
        let needs_rows = self.sends_rows() || (self.flags.existing.is_none() && self.flags.at.is_none());
        if needs_rows && self.postgres.was_rewritten(table)? {
            return Err(refusal("the table was rewritten or truncated meanwhile", "Repeat the command."));
        }
        if total == 0 {
            return self.kafka.fence(caution.transaction_timeout_ms()).map(|()| 0);
        }
        self.await_standbys()?;
        warn(&format!("sending {} of {}", counted(total, "row"), table.name));
        let set_aside = if self.flags.set_aside.is_some() { anchor.lsn } else { Lsn(0) };
        loop {
            self.kafka.fence(LONG_TRANSACTION_TIMEOUT_MS)?;
            let (piece, began) = (Piece::of(anchor), Instant::now());
            let caution = &mut caution;
            let mut sending =
                Sending { table, caution, set_aside, piece, total, sent: 0, dead_letters: 0, began, shown: began };
            if self.send_all(&mut sending)? {
                if sending.dead_letters > 0 {
                    warn(&format!("setting {} aside", counted(sending.dead_letters, "bad row")));
                }
                position.dead_letters += sending.dead_letters as u64;
                return Ok(sending.sent);
            }
        }
    }

    /// A snapshot has the commits that still wait for synchronous standbys.
    fn await_standbys(&mut self) -> Result<(), Failure> {
        if self.postgres.standbys()? != Standbys::None {
            self.postgres.ask_standbys()?;
            while self.postgres.copied_to_standbys(5 * PROGRESS_EVERY)?.is_none() {
                warn("waiting for PostgreSQL's synchronous standbys");
            }
        }
        Ok(())
    }

    /// Returns false if a batch was refused, and another attempt can do better.
    fn send_all(&mut self, sending: &mut Sending<'_>) -> Result<bool, Failure> {
        self.postgres.open_rows(sending.table)?;
        let mut is_taken = true;
        loop {
            self.postgres.fetch_rows()?;
            let mut is_at_end = true;
            while self.read_row(sending)? {
                is_at_end = false;
                // After a refusal, the rest of the result is only read.
                if let Some(full) = sending.piece.take_if_full().filter(|_| is_taken) {
                    is_taken = self.send_piece(sending, &full)?;
                }
            }
            if !is_taken || is_at_end {
                let anchor = sending.piece.anchor;
                let last = std::mem::replace(&mut sending.piece, Piece::of(anchor));
                return Ok(is_taken && self.send_piece(sending, &last)?);
            }
        }
    }

    /// Adds the next row of a fetch to the piece. Returns false if there is none.
    fn read_row(&mut self, sending: &mut Sending<'_>) -> Result<bool, Failure> {
        let (mapping, lsn) = (&self.flags.mapping, sending.piece.anchor.lsn);
        let sort = |row, record| sending.caution.sort((row, mapping), record, lsn, sending.set_aside);
        let record = match self.postgres.next_row() {
            Ok(None) => return Ok(false),
            Ok(Some(body)) => {
                let texts = texts(&body).ok_or_else(|| Error::unexpected(b'D'))?;
                let row = Row { columns: &sending.table.columns, texts: &texts };
                sending.caution.sort((row, mapping), row.record(mapping), lsn, sending.set_aside)
            }
            Err(error @ Error::RowTooLarge(_)) => {
                sort(Row::default(), Err(Fault::unreadable(error.to_string(), Cost::Row)))
            }
            Err(error) => return Err(error.into()),
        };
        sending.piece.push(record.map_err(|mut fault| {
            fault.cause += if fault.cost == Cost::Row { ". Its dead letter would only name it" } else { "" };
            bad_row(fault.stop(None))
        })?);
        Ok(true)
    }

    fn send_piece(&mut self, sending: &mut Sending<'_>, piece: &Piece) -> Result<bool, Failure> {
        let Sending { total, sent, began, .. } = *sending;
        if began.elapsed() > SEND_WITHIN {
            let cause = format!("15 minutes, the limit of a transaction, were enough for only {sent} of {total} rows");
            let remedy = "Nothing was sent. Choose fewer rows with --order-by and --from, or give --existing skip.";
            return Err(refusal(cause, remedy));
        }
        if let Some(refused) = self.kafka.send(piece, None, sending.caution)? {
            return match sending.caution.note_refusal(piece, &refused, sending.set_aside) {
                Some(stop) => Err(bad_row(stop)),
                None if refused.is_for_now() => Err(Failure::Passing(Cause::Katomic, refused.why())),
                None => Ok(false),
            };
        }
        sending.sent += piece.records.len() as u64;
        sending.dead_letters += sending.caution.dead_letters_in(piece);
        if sending.shown.elapsed() >= PROGRESS_EVERY {
            sending.shown = Instant::now();
            warn(&format!("sent {} of {total} rows in {} s", sending.sent, began.elapsed().as_secs()));
        }
        Ok(true)
    }
}

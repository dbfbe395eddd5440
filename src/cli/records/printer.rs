//! Decodes and numbers the records that `topic consume` prints, and knows when it has printed enough.

use super::decoding::{Decoder, Parts};
use super::format::{Seen, print, print_to_stderr};
use crate::cli::output::counted;
use crate::types::records::reader::Record;

/// Decoded text is written once there is this much, because a small fetch can decode to a lot.
const PENDING_BYTES_MAX: usize = 1 << 20;

/// Appends the text of a record.
pub(in crate::cli) type Render<'a> = dyn FnMut(&Record<'_>, &Parts, Seen, &mut Vec<u8>) + 'a;

pub(super) struct Printer<'a, 'b> {
    render: &'a mut Render<'b>,
    decoder: Option<Decoder>,
    pub count: u64,
    /// [`Seen::bounds`] for the next records.
    pub bounds: [i64; 3],
    count_max: u64,
    /// Whether standard output still has a reader.
    pub is_open: bool,
    undecoded: u64,
    /// Why no further record is taken.
    failure: Option<String>,
}

impl<'a, 'b> Printer<'a, 'b> {
    pub fn new(render: &'a mut Render<'b>, decoder: Option<Decoder>, count_max: u64) -> Self {
        Self { render, decoder, count: 0, bounds: [-1; 3], count_max, is_open: true, undecoded: 0, failure: None }
    }

    pub fn wants_more(&self) -> bool {
        self.is_open && self.count < self.count_max && self.failure.is_none()
    }

    /// Returns how many records a share group's member should acquire. With a decoder it begins with one and doubles,
    /// so that a registry that refuses their schema costs only one record a delivery.
    pub fn room(&self) -> u64 {
        let left = self.count_max - self.count;
        if self.decoder.is_some() { left.min(self.count + 1) } else { left }
    }

    /// Renders a record into `out`, which it may print and empty. Returns whether it took the record.
    pub fn add(&mut self, record: &Record<'_>, out: &mut Vec<u8>) -> bool {
        self.failure = self.write(record, Seen { number: self.count + 1, bounds: self.bounds }, out).err();
        self.count += u64::from(self.failure.is_none());
        self.failure.is_none()
    }

    fn write(&mut self, record: &Record<'_>, seen: Seen, out: &mut Vec<u8>) -> Result<(), String> {
        let Some(decoder) = &mut self.decoder else {
            (self.render)(record, &Parts::default(), seen, out);
            return Ok(());
        };
        let parts = decoder.decode(record)?;
        let (shown, has_error) = (decoder.shown(record, &parts), parts.has_error());
        // A warning follows the records before it.
        if has_error || out.len() > PENDING_BYTES_MAX {
            let printed = print(&std::mem::take(out));
            self.is_open = printed == Ok(true);
            if !printed? {
                return Ok(());
            }
        }
        parts.warn(record);
        (self.render)(&shown, &parts, seen, out);
        if has_error && decoder.is_rpk {
            return print_to_stderr(&std::mem::take(out));
        }
        self.undecoded += u64::from(has_error);
        Ok(())
    }

    /// Joins the result of reading with the printer's own failures.
    pub fn finish(self, read: Result<(), String>) -> Result<(), String> {
        let undecoded = format!("{} of {} could not be decoded", self.undecoded, counted(self.count, "record"));
        let errors = [self.failure, read.err(), (self.undecoded > 0).then_some(undecoded)];
        errors.into_iter().flatten().reduce(|all, next| format!("{all}; {next}")).map_or(Ok(()), Err)
    }
}

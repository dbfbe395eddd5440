//! Numbers the records that `topic consume` prints, and knows when it has printed enough.

use crate::types::records::reader::Record;

/// Appends the text of a record, which has this number in the output, counted from 1.
pub type Render<'a> = dyn FnMut(&Record<'_>, u64, &mut Vec<u8>) + 'a;

pub(super) struct Printer<'a, 'b> {
    pub render: &'a mut Render<'b>,
    pub count: u64,
    pub count_max: u64,
    /// Whether standard output still has a reader.
    pub is_open: bool,
}

impl Printer<'_, '_> {
    pub fn wants_more(&self) -> bool {
        self.is_open && self.count < self.count_max
    }

    pub fn add(&mut self, record: &Record<'_>, out: &mut Vec<u8>) {
        self.count += 1;
        (self.render)(record, self.count, out);
    }
}

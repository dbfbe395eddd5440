//! Splits Protobuf's encoding of a message into its fields, without a schema.

use super::input::Input;
use super::output::{MAX_DEPTH, MAX_ITEMS, deeper, too_many_items};

pub(super) const VARINT: u8 = 0;
pub(super) const FIXED64: u8 = 1;
pub(super) const SIZED: u8 = 2;
pub(super) const GROUP: u8 = 3;
const GROUP_END: u8 = 4;
pub(super) const FIXED32: u8 = 5;

/// One occurrence of a field. Its value is in `bits` or in `bytes`, so the default is that of every type.
#[derive(Clone, Copy, Default)]
pub(super) struct Item<'a> {
    pub(super) number: u32,
    pub(super) wire_type: u8,
    pub(super) bits: u64,
    pub(super) bytes: &'a [u8],
}

#[derive(Default)]
pub(super) struct Splitter {
    /// A group has no length, so its fields are read once more for each group around them.
    skipped: usize,
}

impl Splitter {
    pub(super) fn item<'a>(&mut self, input: &mut Input<'a>) -> Result<Item<'a>, String> {
        let tag = tag(input)?;
        self.value(tag, input, 0)
    }

    pub(super) fn value<'a>(
        &mut self,
        (number, wire_type): (u32, u8),
        input: &mut Input<'a>,
        depth: usize,
    ) -> Result<Item<'a>, String> {
        let mut item = Item { number, wire_type, ..Item::default() };
        match wire_type {
            VARINT => item.bits = input.varint()?,
            FIXED64 => item.bits = u64::from_le_bytes(input.array()?),
            FIXED32 => item.bits = u32::from_le_bytes(input.array()?).into(),
            SIZED => item.bytes = input.varint().and_then(|length| input.take(length))?,
            GROUP => item.bytes = self.group(number, input, deeper(depth)?)?,
            _ => return Err(format!("field {number} has the wire type {wire_type}")),
        }
        Ok(item)
    }

    fn group<'a>(&mut self, number: u32, input: &mut Input<'a>, depth: usize) -> Result<&'a [u8], String> {
        let start = input.0;
        while self.skipped <= MAX_ITEMS * MAX_DEPTH {
            let (length, tag) = (start.len() - input.0.len(), tag(input)?);
            if tag == (number, GROUP_END) {
                return Ok(&start[..length]);
            }
            self.skipped += 1;
            self.value(tag, input, depth)?;
        }
        Err(too_many_items())
    }
}

fn tag(input: &mut Input<'_>) -> Result<(u32, u8), String> {
    let tag = input.varint()?;
    match u32::try_from(tag) {
        Ok(tag @ 8..) => Ok((tag >> 3, tag as u8 & 7)),
        _ => Err(format!("a field has the number {}", tag >> 3)),
    }
}

/// Returns the items of one field. `items` is sorted by number.
pub(super) fn numbered<'a, 'b>(items: &'b [Item<'a>], number: u32) -> &'b [Item<'a>] {
    &items[items.partition_point(|item| item.number < number)..items.partition_point(|item| item.number <= number)]
}

/// Returns the item that counts for a scalar.
pub(super) fn last<'a>(items: &[Item<'a>]) -> Item<'a> {
    items.last().copied().unwrap_or_default()
}

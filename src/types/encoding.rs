//! Additions to postcard, which encodes entries, checkpoints and the messages between nodes.
//!
//! Postcard stores fields and variants by position. So never delete, reorder or merge those of a stored type. A reader
//! ignores the bytes behind its value, which lets a later release append fields.

use std::convert::Infallible;
use std::error::Error;

use serde::Serialize;

/// Why bytes are not the expected value.
pub type Undecodable = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

/// Returns the cause in words. For input that ends early, the error's own text is only `Pop`.
pub fn cause(error: &Undecodable) -> String {
    error.source().unwrap_or(error).to_string()
}

/// Returns `bytes`, followed by the encoded value.
///
/// # Panics
/// If the value has a sequence of unknown length, which no stored type has.
pub fn appended(mut bytes: Vec<u8>, value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    postcard::to_extend(value, &mut bytes).expect("plain data can be encoded into memory");
    bytes
}

/// Returns the encoded value.
pub fn encoded(value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    appended(Vec::new(), value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_of_a_short_input_names_its_end() {
        let error = postcard::from_bytes::<(u8, u8)>(&encoded(&7_u8)).unwrap_err();
        assert!(cause(&error).to_lowercase().contains("end"), "{}", cause(&error));
    }
}

//! Parsing and validation of command arguments.

use super::{Done, refuse};
use crate::command::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::command::parse_number;

pub(super) const SYNTAX: &str = "syntax error";
/// Exceeds the length of every command name and option name.
const NAME_BYTES_MAX: usize = 32;

/// Converts a command or option name to lower case, truncated to `NAME_BYTES_MAX`.
pub(super) fn lower(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(NAME_BYTES_MAX)]).to_ascii_lowercase()
}

pub(super) fn integer(word: &[u8]) -> Done<i64> {
    parse_number(word).map_or_else(|| refuse("value is not an integer or out of range"), Ok)
}

pub(super) fn demand_entry(key: &[u8], value_bytes: usize) -> Done<()> {
    if key.is_empty() {
        return refuse("the key is empty");
    }
    demand_size("key", key.len(), KEY_BYTES_MAX)?;
    demand_size("string", value_bytes, VALUE_BYTES_MAX)
}

pub(super) fn demand_size(what: &str, bytes: usize, max: usize) -> Done<()> {
    match bytes <= max {
        true => Ok(()),
        false => refuse(format!("{what} exceeds maximum allowed size ({max} bytes)")),
    }
}

//! Parsing and validation of the arguments of Redis commands.

use super::{RedisResult, command_error};
use crate::command::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::command::parse_number;

pub(super) const SYNTAX_ERROR: &str = "syntax error";
/// Exceeds the length of every command name and option name, so a truncated argument never equals a
/// valid name.
const NAME_BYTES_MAX: usize = 32;

/// Converts a command or option name to lower case, truncated to `NAME_BYTES_MAX`.
pub(super) fn lowercase_name(arg: &[u8]) -> String {
    String::from_utf8_lossy(&arg[..arg.len().min(NAME_BYTES_MAX)]).to_ascii_lowercase()
}

pub(super) fn integer(arg: &[u8]) -> RedisResult<i64> {
    parse_number(arg).map_or_else(
        || command_error("value is not an integer or out of range"),
        Ok,
    )
}

/// Checks that a key is not empty, and that the key and its value are within the size limits.
pub(super) fn validate_key_value(key: &[u8], value_bytes: usize) -> RedisResult<()> {
    if key.is_empty() {
        return command_error("the key is empty");
    }
    validate_size("key", key.len(), KEY_BYTES_MAX)?;
    validate_size("string", value_bytes, VALUE_BYTES_MAX)
}

pub(super) fn validate_size(subject: &str, bytes: usize, max: usize) -> RedisResult<()> {
    match bytes <= max {
        true => Ok(()),
        false => command_error(format!(
            "{subject} exceeds maximum allowed size ({max} bytes)"
        )),
    }
}

//! Parsing and validation of the arguments of Redis commands.

use super::{RedisError, RedisResult, command_error};
use crate::parse_number;

/// The limits of the store behind `KeyAccess`, which asserts that its own are the same.
pub const KEY_BYTES_MAX: usize = 4 * 1024;
pub const VALUE_BYTES_MAX: usize = 1024 * 1024;
pub const SCRIPT_BYTES_MAX: usize = 512 * 1024;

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

/// A size limit that eraft has and Redis does not. Clients do not expect a command to fail because
/// of it, so exceeding it aborts the whole transaction or script instead of only that command.
pub(super) struct SizeLimit {
    bytes_max: usize,
    message: &'static str,
}

macro_rules! size_limit {
    ($subject:literal, $bytes_max:literal, equals $limit:expr) => {{
        const _: () = assert!($bytes_max == $limit);
        size_limit!($subject, $bytes_max)
    }};
    ($subject:literal, $bytes_max:literal) => {
        SizeLimit {
            bytes_max: $bytes_max,
            message: concat!(
                "ERR ",
                $subject,
                " exceeds maximum allowed size (",
                $bytes_max,
                " bytes); nothing was changed"
            ),
        }
    };
}

impl SizeLimit {
    const KEY: SizeLimit = size_limit!("key", 4096, equals KEY_BYTES_MAX);
    const STRING: SizeLimit = size_limit!("string", 1048576, equals VALUE_BYTES_MAX);
    pub(super) const CHANNEL: SizeLimit = size_limit!("channel", 4096, equals KEY_BYTES_MAX);
    pub(super) const MESSAGE: SizeLimit = size_limit!("message", 1048576, equals VALUE_BYTES_MAX);
    pub(super) const SCRIPT: SizeLimit = size_limit!("script", 524288, equals SCRIPT_BYTES_MAX);

    pub(super) fn validate(&self, bytes: usize) -> RedisResult<()> {
        match bytes <= self.bytes_max {
            true => Ok(()),
            false => Err(RedisError::Abort(self.message)),
        }
    }
}

/// Aborts the request if the key is empty, which Redis allows and eraft does not, or if the key or
/// its value is too large.
pub(super) fn validate_key_value(key: &[u8], value_bytes: usize) -> RedisResult<()> {
    if key.is_empty() {
        return Err(RedisError::Abort(
            "ERR the key is empty; nothing was changed",
        ));
    }
    SizeLimit::KEY.validate(key.len())?;
    SizeLimit::STRING.validate(value_bytes)
}

/// Aborts the request unless `index` is 0, the only database. If only the command failed, a script
/// that catches the error would go on in database 0.
pub(super) fn validate_db_index(index: &[u8]) -> RedisResult<()> {
    match integer(index)? {
        0 => Ok(()),
        _ => Err(RedisError::Abort(
            "ERR DB index is out of range: eraft has only database 0; nothing was changed",
        )),
    }
}

//! Parsing and validation of the arguments of Redis commands.

use std::borrow::Cow;
use std::ops::Range;

use super::{RedisError, RedisResult, command_error};
use crate::parse_number;

// `eraft-core` asserts that the store's limits on keys and values equal these.
pub const KEY_BYTES_MAX: usize = 4 * 1024;
pub const VALUE_BYTES_MAX: usize = 1024 * 1024;
pub const SCRIPT_BYTES_MAX: usize = 512 * 1024;

pub(super) const SYNTAX_ERROR: &str = "syntax error";
pub(super) const WRONG_ARITY: &str = "Wrong number of args calling Redis command from script";
/// Exceeds the length of every command name and option name, so a truncated argument never equals a
/// valid name.
pub(super) const NAME_BYTES_MAX: usize = 32;

/// Converts a command or option name to lower case, truncated to `NAME_BYTES_MAX`.
pub(super) fn lowercase_name(arg: &[u8]) -> String {
    lowercase_name_in(arg, &mut [0; NAME_BYTES_MAX]).into()
}

/// Like `lowercase_name`, but allocates nothing for a valid name.
pub(super) fn lowercase_name_in<'b>(
    arg: &[u8],
    buffer: &'b mut [u8; NAME_BYTES_MAX],
) -> Cow<'b, str> {
    for (lower, byte) in buffer.iter_mut().zip(arg) {
        *lower = byte.to_ascii_lowercase();
    }
    String::from_utf8_lossy(&buffer[..arg.len().min(NAME_BYTES_MAX)])
}

pub(super) fn integer(arg: &[u8]) -> RedisResult<i64> {
    parse_number(arg).map_or_else(
        || command_error("value is not an integer or out of range"),
        Ok,
    )
}

/// Parses an integer. Fails with `message` if it is invalid or less than `min`.
pub(super) fn at_least(min: i64, arg: &[u8], message: &str) -> RedisResult<usize> {
    let number = parse_number(arg).filter(|number| *number >= min);
    number.map_or_else(|| command_error(message), |number| Ok(number as usize))
}

pub(super) fn unsigned(arg: &[u8]) -> RedisResult<usize> {
    at_least(0, arg, "value is out of range, must be positive")
}

/// Accepts `inf`, but neither NaN nor a number that is too large for a double.
pub(super) fn float(arg: &[u8]) -> RedisResult<f64> {
    match str::from_utf8(arg).map(str::parse::<f64>) {
        Ok(Ok(number)) if number.is_finite() => Ok(number),
        Ok(Ok(number)) if number.is_infinite() && !arg.iter().any(u8::is_ascii_digit) => Ok(number),
        _ => command_error("value is not a valid float"),
    }
}

/// Returns the value of the keyword that `arg` names.
pub(super) fn choice<T, const N: usize>(arg: &[u8], keywords: [(&str, T); N]) -> RedisResult<T> {
    let found = keywords
        .into_iter()
        .find(|(name, _)| arg.eq_ignore_ascii_case(name.as_bytes()));
    found.map_or_else(|| command_error(SYNTAX_ERROR), |(_, value)| Ok(value))
}

/// Removes the next argument, such as the value of an option. Its absence is a syntax error.
pub(super) fn take_argument<'a>(args: &mut &[&'a [u8]]) -> RedisResult<&'a [u8]> {
    let arg = args.split_off_first().copied();
    arg.map_or_else(|| command_error(SYNTAX_ERROR), Ok)
}

pub(super) fn wrong_arity<T>(name: &str) -> RedisResult<T> {
    command_error(format!("wrong number of arguments for '{name}' command"))
}

/// Divides the arguments of the command `name` into pairs.
pub(super) fn pairs<'a>(name: &str, args: &'a [&'a [u8]]) -> RedisResult<&'a [[&'a [u8]; 2]]> {
    match args.as_chunks() {
        (pairs, []) => Ok(pairs),
        _ => wrong_arity(name),
    }
}

/// Resolves two inclusive indexes, which count from the end if they are negative.
pub(super) fn rank_range(first: i64, last: i64, length: usize) -> Range<usize> {
    let [first, last] = [first, last].map(|index| {
        if index < 0 {
            index + length as i64
        } else {
            index
        }
    });
    let (start, end) = (first.max(0), last.min(length as i64 - 1) + 1);
    if start < end {
        start as usize..end as usize
    } else {
        0..0
    }
}

/// Validates the timeout of a blocking command, which is in seconds.
pub(super) fn validate_timeout(arg: &[u8]) -> RedisResult<()> {
    match float(arg) {
        Err(_) => command_error("timeout is not a float or out of range"),
        Ok(..0.0) => command_error("timeout is negative"),
        // In milliseconds, a larger timeout would be close to overflowing an i64.
        Ok(9e15..) => command_error("timeout is out of range"),
        Ok(_) => Ok(()),
    }
}

/// The arguments of LMPOP, ZMPOP and their blocking forms, without the timeout.
pub(super) struct MultiPop<'a, End> {
    pub keys: &'a [&'a [u8]],
    pub end: End,
    pub count: usize,
}

impl<'a, End> MultiPop<'a, End> {
    pub fn parse(
        key_count: &[u8],
        args: &'a [&'a [u8]],
        ends: [(&str, End); 2],
    ) -> RedisResult<Self> {
        let key_count = at_least(1, key_count, "numkeys should be greater than 0")?;
        let Some((keys, [end, options @ ..])) = args.split_at_checked(key_count) else {
            return command_error(SYNTAX_ERROR);
        };
        let end = choice(end, ends)?;
        let count = match options {
            [] => 1,
            [option, count] if lowercase_name(option) == "count" => {
                at_least(1, count, "count should be greater than 0")?
            }
            _ => return command_error(SYNTAX_ERROR),
        };
        Ok(MultiPop { keys, end, count })
    }
}

/// A size limit that eraft has and Redis does not. Clients do not expect a command to fail because
/// of it, so exceeding it aborts the whole transaction or script instead of only that command.
pub(super) struct SizeLimit {
    bytes_max: usize,
    message: &'static str,
}

/// Builds a `SizeLimit`. `concat!` needs the size as a literal, so `equals` checks it against the
/// constant that it repeats.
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
    pub(super) const GROUP_OR_CONSUMER: SizeLimit = size_limit!("group or consumer name", 4096);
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

//! Parses the read-only Redis commands of a `ReadBatch` or `ScanRequest` (`proto/command.fbs`).
//!
//! ```text
//! 0          8           16     24           28           32      33         34             38
//! | log time | Unix time | seed | cost limit | first item | flags | database | scope length | …
//! ```
//! The scope follows, and then the commands in RESP.

use super::error::malformed;
use super::{BatchError, NUMBER_MAX};
use crate::bytes::{u32_at, u64_at};

const HEADER_BYTES: usize = 38;
/// Bounds the memory of a command, whatever budget its request names.
const COST_MAX: usize = 64 * 1024 * 1024;
const FLAG_RESP3: u8 = 1;
const FLAG_SCOPED: u8 = 2;
const FLAG_UNDECLARED_KEYS: u8 = 4;

#[derive(Clone, Copy, Debug)]
pub struct RedisReads<'a> {
    pub log_time: u64,
    pub unix_micros: u64,
    pub seed: u64,
    /// The cost budget that the commands share. Only the first command fails for exceeding it.
    pub cost_max: usize,
    /// In a scan, the number of items in the earlier parts of the reply.
    pub first_item: usize,
    pub resp3: bool,
    /// True if a command may read keys that the request does not list.
    pub has_undeclared_keys: bool,
    pub database: u8,
    /// An encoded list of the readable key prefixes. `None` allows every key.
    pub scope: Option<&'a [u8]>,
    commands: &'a [u8],
}

impl<'a> RedisReads<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let parts = bytes.get(HEADER_BYTES..);
        let parts = parts.and_then(|rest| rest.split_at_checked(u32_at(bytes, 34) as usize));
        let Some((scope, commands)) = parts else {
            return malformed("the Redis reads are truncated");
        };
        let [log_time, unix_micros] = [0, 8].map(|offset| u64_at(bytes, offset));
        if log_time.max(unix_micros) > NUMBER_MAX as u64 {
            return malformed("a time of the Redis reads is out of range");
        }
        let flags = bytes[32];
        Ok(RedisReads {
            log_time,
            unix_micros,
            seed: u64_at(bytes, 16),
            cost_max: COST_MAX.min(u32_at(bytes, 24) as usize),
            first_item: u32_at(bytes, 28) as usize,
            resp3: flags & FLAG_RESP3 != 0,
            has_undeclared_keys: flags & FLAG_UNDECLARED_KEYS != 0,
            database: bytes[33],
            scope: (flags & FLAG_SCOPED != 0).then_some(scope),
            commands,
        })
    }

    /// Removes the next command, and replaces `words` with its words, of which there is at least
    /// one. Returns false if there is no command left.
    pub fn take_command(&mut self, words: &mut Vec<&'a [u8]>) -> Result<bool, BatchError> {
        if self.commands.is_empty() {
            return Ok(false);
        }
        words.clear();
        match take_array(&mut self.commands, words) {
            Some(()) if !words.is_empty() => Ok(true),
            _ => malformed("a Redis command is not a RESP array of bulk strings"),
        }
    }
}

fn take_array<'a>(resp: &mut &'a [u8], words: &mut Vec<&'a [u8]>) -> Option<()> {
    for _ in 0..take_length(resp, b'*')? {
        let length = take_length(resp, b'$')?;
        words.push(resp.split_off(..length)?);
        *resp = resp.strip_prefix(b"\r\n")?;
    }
    Some(())
}

/// Removes a line such as `*3` or `$5`, and returns its number.
fn take_length(resp: &mut &[u8], type_prefix: u8) -> Option<usize> {
    *resp = resp.strip_prefix(&[type_prefix])?;
    let mut length = 0usize;
    while let [digit @ b'0'..=b'9', rest @ ..] = *resp {
        length = length.checked_mul(10)?.checked_add((digit - b'0').into())?;
        *resp = rest;
    }
    *resp = resp.strip_prefix(b"\r\n")?;
    Some(length)
}

//! Where things stand in RocksDB, and how values look. Frozen: docs/log-format.md, "State machine".
//!
//! ```text
//! key    | space u32 BE | kind u8 | rest …
//! value  | version u8 = 1 | revision u64 LE | bytes …          (kind 3, data)
//!        | version u8 = 2 | revision u64 LE | expires, log time, u64 LE | bytes …
//! ```
//! kind 1, metadata, in space 0 alone: rest `identity`, or, with the group's number u32 BE behind it, `group` (its state: where, and
//! how far), `installed` (where its log begins) or `removed` (which replicas are gone). kind 2, sessions: rest `h` ‖ id u64 BE (the session), or `r` ‖ id u64 BE ‖ sequence u64 BE (one stored result).
//! Beside them loans, `b` and `l` (`loans/ledger.rs`); `users`, a value as those of kind 3; then the group's history: `w` (where it begins and ends), `x` ‖ number u64 BE (a page).
//! kind 3, data: rest is the client's key. kind 4, timers: the same key, and a value of version 1 whose revision is a log time.

use super::loans::{BORROWED, LENT, is_loan_row};
use super::sessions::is_session;
use super::{Scope, StoreError};
use crate::command::limits;

/// Of the space, at the front of a key.
pub(super) const SPACE_BYTES: usize = 4;
pub(super) const PREFIX_BYTES: usize = 5;
const VALUE_LASTS: u8 = 1;
const VALUE_EXPIRES: u8 = 2;
/// When a key without a time to live expires.
pub(super) const NEVER: u64 = u64::MAX;

const KIND_METADATA: u8 = 1;
const KIND_SESSION: u8 = 2;
const KIND_DATA: u8 = 3;
const KIND_TIMER: u8 = 4;

pub(super) const SESSION_HEAD: u8 = b'h';
pub(super) const SESSION_RESULT: u8 = b'r';
pub(super) const USERS: &[u8] = b"users";
pub(super) const HISTORY_HEAD: u8 = b'w';
const HISTORY_PAGE: u8 = b'x';
pub(super) const HISTORY_HEAD_BYTES: usize = 40;
/// The last page is written again with each burst, so they are small.
pub(super) const HISTORY_PAGE_BYTES: usize = 4 * 1024;

pub(super) type Prefix = [u8; PREFIX_BYTES];

const fn prefix(space: u32, kind: u8) -> Prefix {
    let [a, b, c, d] = space.to_be_bytes();
    [a, b, c, d, kind]
}

/// Before every key of a client.
pub(super) const fn data_prefix(space: u32) -> Prefix {
    prefix(space, KIND_DATA)
}

pub(super) const fn timer_prefix(space: u32) -> Prefix {
    prefix(space, KIND_TIMER)
}

/// Where a row stands that was handed out without its space: its prefix, and what follows that.
pub(super) fn standing(row: &[u8], data: u32, home: u32) -> (Prefix, &[u8]) {
    let (kind, rest) = row.split_at(PREFIX_BYTES - SPACE_BYTES);
    let space = match kind {
        [KIND_SESSION] => home,
        _ => data,
    };
    (prefix(space, kind[0]), rest)
}

pub(super) const fn session_prefix(space: u32) -> Prefix {
    prefix(space, KIND_SESSION)
}

/// Before what the store knows of itself and of its groups.
pub(super) const METADATA: Prefix = prefix(0, KIND_METADATA);

/// A range of RocksDB's keys: the first one, and the one behind the last.
pub(super) type Rows = (Vec<u8>, Vec<u8>);

/// Where the sessions of a group stand.
pub(super) fn session_rows(home: u32) -> Rows {
    (session_prefix(home).to_vec(), data_prefix(home).to_vec())
}

/// Where the client keys of a scope stand.
pub(super) fn data_rows(data: u32, scope: &Scope) -> Rows {
    range_rows(data, &scope.start, &scope.end)
}

/// Those of a range. An empty `end` is behind every key.
pub(super) fn range_rows(data: u32, first: &[u8], end: &[u8]) -> Rows {
    rows_of(data, KIND_DATA, first, end)
}

/// Where the timers of a range stand.
pub(super) fn timer_rows(data: u32, first: &[u8], end: &[u8]) -> Rows {
    rows_of(data, KIND_TIMER, first, end)
}

/// All that goes with the keys of a scope: data, then timers.
pub(super) fn keyed_rows(data: u32, scope: &Scope) -> [Rows; 2] {
    [
        data_rows(data, scope),
        timer_rows(data, &scope.start, &scope.end),
    ]
}

fn rows_of(space: u32, kind: u8, first: &[u8], end: &[u8]) -> Rows {
    let front = prefix(space, kind);
    let end = match end {
        [] => prefix(space, kind + 1).to_vec(),
        end => [&front[..], end].concat(),
    };
    ([&front[..], first].concat(), end)
}

/// Before every key of a space.
pub(super) const fn space_begin(space: u32) -> Prefix {
    prefix(space, 0)
}

/// Behind every key of a space.
pub(super) const fn space_end(space: u32) -> Prefix {
    prefix(space, u8::MAX)
}

pub(super) const IDENTITY: &[u8] = b"identity";
const STATE: [u8; 5] = *b"group";
const INSTALLED: [u8; 9] = *b"installed";
const REMOVED: [u8; 7] = *b"removed";

/// Behind `METADATA`: where a group's rows stand, and how far it is applied.
pub(super) fn state_key(group: u32) -> [u8; 9] {
    let mut key = [0; 9];
    key[..5].copy_from_slice(&STATE);
    key[5..].copy_from_slice(&group.to_be_bytes());
    key
}

/// The group whose state stands under this key.
pub(super) fn group_of_state(key: &[u8]) -> Option<u32> {
    let group = key.strip_prefix(&METADATA)?.strip_prefix(&STATE)?;
    Some(u32::from_be_bytes(group.try_into().ok()?))
}

/// Behind `METADATA`: what is to be done because a state was installed.
pub(super) fn installed_key(group: u32) -> [u8; 13] {
    let mut key = [0; 13];
    key[..9].copy_from_slice(&INSTALLED);
    key[9..].copy_from_slice(&group.to_be_bytes());
    key
}

/// The group whose note stands under this key.
pub(super) fn group_of_note(key: &[u8]) -> Option<u32> {
    let group = key.strip_prefix(&METADATA)?.strip_prefix(&INSTALLED)?;
    Some(u32::from_be_bytes(group.try_into().ok()?))
}

/// Behind `METADATA`: which replicas of a group were removed from this node.
pub(super) fn tombstone_key(group: u32) -> [u8; 11] {
    let mut key = [0; 11];
    key[..7].copy_from_slice(&REMOVED);
    key[7..].copy_from_slice(&group.to_be_bytes());
    key
}

/// The group whose tombstone stands under this key.
pub(super) fn group_of_tombstone(key: &[u8]) -> Option<u32> {
    let group = key.strip_prefix(&METADATA)?.strip_prefix(&REMOVED)?;
    Some(u32::from_be_bytes(group.try_into().ok()?))
}

/// Behind the prefix of sessions.
pub(super) fn session_head(id: u64) -> [u8; 9] {
    let mut key = [SESSION_HEAD; 9];
    key[1..].copy_from_slice(&id.to_be_bytes());
    key
}

/// Behind the prefix of sessions.
pub(super) fn session_result(id: u64, sequence: u64) -> [u8; 17] {
    let mut key = [SESSION_RESULT; 17];
    key[1..9].copy_from_slice(&id.to_be_bytes());
    key[9..].copy_from_slice(&sequence.to_be_bytes());
    key
}

/// Behind the prefix of sessions.
pub(super) fn history_page(number: u64) -> [u8; 9] {
    let mut key = [HISTORY_PAGE; 9];
    key[1..].copy_from_slice(&number.to_be_bytes());
    key
}

/// Could these stand in a store, behind a space?
pub(super) fn check_row(key: &[u8], value: &[u8]) -> bool {
    match key {
        [KIND_SESSION, SESSION_HEAD, id @ ..] => id.len() == 8 && is_session(value),
        [KIND_SESSION, SESSION_RESULT, id @ ..] => id.len() == 16,
        [KIND_SESSION, BORROWED | LENT, name @ ..] => is_loan_row(name, value),
        [KIND_SESSION, HISTORY_HEAD] => value.len() == HISTORY_HEAD_BYTES,
        [KIND_SESSION, HISTORY_PAGE, number @ ..] => {
            number.len() == 8 && (2..=2 + HISTORY_PAGE_BYTES).contains(&value.len())
        }
        [KIND_SESSION, name @ ..] if name == USERS => is_value(value),
        [KIND_DATA | KIND_TIMER, name @ ..] => {
            (1..=limits::KEY_BYTES_MAX).contains(&name.len()) && is_value(value)
        }
        _ => false,
    }
}

fn is_value(row: &[u8]) -> bool {
    Stored::open(row).is_ok_and(|stored| stored.bytes.len() <= limits::VALUE_BYTES_MAX)
}

/// A value with what stands before it.
#[derive(Clone, Copy)]
pub(super) struct Stored<'v> {
    pub(super) revision: u64,
    /// The log time from which on it is absent.
    pub(super) expires: u64,
    pub(super) bytes: &'v [u8],
}

impl<'v> Stored<'v> {
    #[inline]
    pub(super) fn open(row: &'v [u8]) -> Result<Stored<'v>, StoreError> {
        Stored::decode(row).ok_or_else(|| StoreError::damaged("a value without its header"))
    }

    /// None: it has expired by this log time.
    #[inline]
    pub(super) fn open_at(row: &'v [u8], time: u64) -> Result<Option<Stored<'v>>, StoreError> {
        Ok(Some(Stored::open(row)?).filter(|stored| stored.expires > time))
    }

    #[inline]
    fn decode(row: &'v [u8]) -> Option<Stored<'v>> {
        let (&version, rest) = row.split_first()?;
        let (revision, rest) = take_u64(rest)?;
        let (expires, bytes) = match version {
            VALUE_LASTS => (NEVER, rest),
            VALUE_EXPIRES => take_u64(rest)?,
            _ => return None,
        };
        Some(Stored {
            revision,
            expires,
            bytes,
        })
    }

    /// What stands before its bytes, and how long that is.
    #[inline]
    pub(super) fn header(&self) -> ([u8; 17], usize) {
        let (version, length) = match self.expires {
            NEVER => (VALUE_LASTS, 9),
            _ => (VALUE_EXPIRES, 17),
        };
        let mut header = [version; 17];
        header[1..9].copy_from_slice(&self.revision.to_le_bytes());
        header[9..].copy_from_slice(&self.expires.to_le_bytes());
        (header, length)
    }
}

/// A little-endian number, and what follows it.
#[inline]
pub(super) fn take_u64(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u64::from_le_bytes(*number), rest))
}

//! The operations that compute a key's new entry from its old one: append, increment, journal, and
//! a put that keeps the TTL.

use super::results::{NOT_A_NUMBER, OK, OVER_LIMIT, Outcome, WRONG_TYPE};
use super::staged_data::{CurrentValue, StagedData};
use crate::command::limits::VALUE_BYTES_MAX;
use crate::command::{Command, NUMBER_MAX, kind, parse_number};
use crate::store::StoreError;
use crate::store::db::keys::NEVER;
use crate::store::db::value::StoredValue;

pub(super) fn put_keeping_ttl(
    data: &mut StagedData<'_>,
    command: &Command<'_>,
    revision: u64,
) -> Result<Outcome, StoreError> {
    if let Some(rejection) = data.budget.rejection() {
        return Ok(rejection);
    }
    let current = data.read_and_charge(command.key)?;
    replace_value(data, command, &current, command.value, revision);
    Ok(Outcome::DONE)
}

/// Writes `value` with the expiry time of `current`, or with the command's TTL if there is none.
fn replace_value(
    data: &mut StagedData<'_>,
    command: &Command<'_>,
    current: &CurrentValue<'_>,
    value: &[u8],
    revision: u64,
) {
    let expires_at = current.expires_at(data.overlay);
    data.overlay.put(command.key, revision, value);
    // A new TTL must also schedule the key's expiry. An existing one is just copied.
    match expires_at {
        NEVER => data.set_expiry_of_last_write(command.key, data.expiry_time(command.ttl_ms())),
        _ => data.overlay.last_write().expires_at = expires_at,
    }
}

/// Appends to a value. An absent key counts as an empty value.
pub(super) fn append(
    data: &mut StagedData<'_>,
    command: &Command<'_>,
    revision: u64,
) -> Result<Outcome, StoreError> {
    if let Some(rejection) = data.budget.rejection() {
        return Ok(rejection);
    }
    // `current` only locates the value, which may be in the overlay or in RocksDB.
    let current = data.current(command.key)?;
    // `entry` returns the key's revision and value, or `None` if it is absent.
    let length = current
        .entry(data.overlay)
        .map_or(0, |(_, value)| value.len())
        + command.value.len();
    // The first append in a record copies the whole value. Later ones extend that copy in
    // place.
    let copied_bytes = if data.is_appended_by_this_record(&current) {
        command.value.len()
    } else {
        length
    };
    data.budget.charge(copied_bytes);
    if current.is_collection(data.overlay) {
        return Ok(Outcome::rejected(WRONG_TYPE));
    }
    if length > VALUE_BYTES_MAX {
        return Ok(Outcome::rejected(OVER_LIMIT));
    }
    let overlay = &mut *data.overlay;
    let expires_at = current.expires_at(overlay);
    let (key, suffix) = (command.key, command.value);
    match &current {
        CurrentValue::Absent => overlay.put(key, revision, suffix),
        CurrentValue::InOverlay(position) => {
            overlay.append_to_write(key, revision, *position, suffix)
        }
        CurrentValue::InDatabase(stored) => {
            overlay.append_to_stored(key, revision, StoredValue::parse(stored)?.bytes, suffix)
        }
    }
    // The key keeps its TTL.
    overlay.last_write().expires_at = expires_at;
    Ok(Outcome::number(length as i64))
}

/// Adds to an integer that is stored as decimal ASCII, as in Redis. An absent key counts as 0.
/// The command's TTL applies only if the key has none yet.
pub(super) fn increment(
    data: &mut StagedData<'_>,
    command: &Command<'_>,
    revision: u64,
) -> Result<Outcome, StoreError> {
    if let Some(rejection) = data.budget.rejection() {
        return Ok(rejection);
    }
    let current = data.read_and_charge(command.key)?;
    if current.is_collection(data.overlay) {
        return Ok(Outcome::rejected(WRONG_TYPE));
    }
    let Some(old) = current
        .entry(data.overlay)
        .map_or(Some(0), |(_, value)| parse_number(value))
    else {
        return Ok(Outcome::rejected(NOT_A_NUMBER));
    };
    match old.checked_add(command.number) {
        Some(sum) if (-NUMBER_MAX..=NUMBER_MAX).contains(&sum) => {
            let text = sum.to_string();
            replace_value(data, command, &current, text.as_bytes(), revision);
            Ok(Outcome::number(sum))
        }
        _ => Ok(Outcome::rejected(OVER_LIMIT)),
    }
}

/// Appends a value to a *journal*, a sequence of consecutively numbered keys. Applications that run
/// their own state machine on eraft (`ReplicatedStateMachine`) keep its input in a journal.
///
/// Increments the counter at `command.key`. Then stores the value under that key followed by
/// the new count, as a big-endian u64. Both writes get `revision`, the command's version
/// number.
pub(super) fn journal(
    data: &mut StagedData<'_>,
    command: &Command<'_>,
    revision: u64,
) -> Result<Outcome, StoreError> {
    let entry_key = |number: u64| [command.key, &number.to_be_bytes()].concat();
    // The counter and all its numbered keys must be in this shard, to be written atomically.
    let shard_range = data.key_range;
    if !shard_range.contains(&entry_key(u64::MAX)) {
        return Ok(Outcome::rejected(OVER_LIMIT));
    }
    let increment_command = Command {
        kind: kind::INCREMENT,
        value: &[],
        number: 1, // the amount to add
        ..*command
    };
    let outcome = increment(data, &increment_command, revision)?;
    if outcome.status == OK {
        let new_count = outcome.number as u64;
        let key = entry_key(new_count);
        // The overlay buffers writes in memory until they are written to RocksDB.
        data.overlay.put(&key, revision, command.value);
    }
    Ok(outcome)
}

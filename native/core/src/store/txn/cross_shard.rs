//! Executes cross-shard batches of client commands on the coordinator.
//!
//! A cross-shard command runs through the same code as any other command. First its imported values
//! are *staged*: put into the overlay. After the command has run, the overlay is rolled back, and
//! each of the command's writes is routed. A write to a local key goes into the overlay again, and
//! a write to an imported key goes into the write set of that key's lock.

use std::sync::Arc;

use eraft_redis::Event;

use super::lock_table::TxnLocks;
use super::participant::write_item;
use super::payload::{Content, TxnItem, decode_items};
use crate::command::{Action, Command, Commands, Returns};
use crate::store::StoreError;
use crate::store::apply::outcome::Rejection;
use crate::store::apply::overlay::Overlay;
use crate::store::apply::staged_data::{DataSavepoint, StagedData};
use crate::store::expiry::clock::ExpiryClock;

/// If a command's writes together exceed this size, only the last write of each key is kept. A
/// small command can reach it, because each Redis APPEND in it counts as a write of the whole
/// value.
const WRITE_SET_COMPACT_BYTES: usize = 8 * 1024 * 1024;

/// The most bytes that a coordinator imports for one attempt at a transaction. It must equal the
/// constant of this name in ts/kv/txn/protocol.ts, which enforces the limit.
const READ_SET_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Tells which keys a command may use, and routes its writes to their owners.
pub(in crate::store) struct KeyOwnership<'t> {
    pub txn_locks: &'t mut Arc<TxnLocks>,
    /// The Raft term of the command. An import is valid only in one term.
    pub term: u64,
    /// The position in the overlay of the first staged value. `None` outside a cross-shard command.
    pub first_imported_write: Option<usize>,
}

impl KeyOwnership<'_> {
    /// Stages the imported values that a command reads. Returns a rejection if it must not run.
    pub fn stage_read_set(
        &self,
        data: &mut StagedData<'_>,
        command: &Command<'_>,
        sub_commands: Commands<'_>,
    ) -> Option<Rejection> {
        let with_sub_commands = std::iter::once(*command).chain(sub_commands);
        let bytes_before = data.overlay.memory_bytes();
        let rejection = with_sub_commands
            .filter_map(|sub_command| self.stage_imported_value(data, &sub_command))
            .last();
        let is_read_set_full = data.overlay.memory_bytes() - bytes_before >= READ_SET_BYTES_MAX;
        // If this command fills the read set by itself, a retry cannot help.
        match rejection {
            Some(_) if is_read_set_full => Some(Rejection::OverLimit),
            rejection => rejection,
        }
    }

    /// Returns true if the current command may use `key`: it is either local and unlocked, or
    /// imported and staged.
    pub fn can_access(&self, data: &mut StagedData<'_>, key: &[u8]) -> bool {
        match data.key_range.contains_client_key(key) {
            true => !self.txn_locks.is_locked(key),
            false => data
                .overlay
                .find(key)
                .zip(self.first_imported_write)
                .is_some_and(|(position, first)| position >= first),
        }
    }

    /// Like `StagedData::exists`, but also for an imported key whose value is not staged.
    pub fn exists(
        &self,
        data: &mut StagedData<'_>,
        key: &[u8],
    ) -> Result<Option<bool>, StoreError> {
        if self.first_imported_write.is_none() || self.can_access(data, key) {
            return data.exists(key);
        }
        let imported = self.txn_locks.find_imported(key, self.term);
        Ok(imported.and_then(|imported| imported.item.exists()))
    }

    /// Like `AbsentKeys::since`, but also for an imported key.
    pub fn absent_since(&self, data: &StagedData<'_>, key: &[u8]) -> Option<u64> {
        if data.key_range.contains_client_key(key) {
            return data.absent_keys.since(key);
        }
        match self.txn_locks.find_imported(key, self.term)?.item.content {
            Content::AbsentSince(revision) => Some(revision),
            _ => None,
        }
    }

    /// Converts `time` from this group's TTL time to the TTL time of the participant that owns
    /// `key`. Returns it unchanged for a local key.
    pub fn to_participant_time(&self, clock: ExpiryClock, key: &[u8], time: u64) -> u64 {
        let imported = self.txn_locks.find_imported(key, self.term);
        imported.map_or(time, |imported| {
            time.saturating_sub(clock.ttl_time())
                .saturating_add(imported.participant_time)
        })
    }

    /// Stages the key's imported value in the overlay, if the command needs to read it. Returns a
    /// rejection if the value is missing, or if the log entry has used up its cost budget.
    fn stage_imported_value(
        &self,
        data: &mut StagedData<'_>,
        command: &Command<'_>,
    ) -> Option<Rejection> {
        // A range is counted directly in the locks.
        if command.range_end().is_some() {
            return None;
        }
        // A put or delete does not read the key, unless it needs the previous value or TTL.
        let is_blind_write = matches!(command.action,
            Action::Operation(operation, returns) if operation.is_blind() && returns != Returns::Previous);
        if is_blind_write || command.key.is_empty() || self.can_access(data, command.key) {
            return None;
        }
        let imported = self.txn_locks.find_imported(command.key, self.term);
        let Some(imported) = imported
            .filter(|imported| !matches!(imported.item.content, Content::Unread | Content::Exists))
        else {
            // The participant may have locked the key without sending its value, because the read
            // set had reached its size limit.
            return Some(Rejection::RetryLater);
        };
        let item = imported.item;
        if let Some(rejected) = data.budget.rejection() {
            return Some(rejected);
        }
        data.budget.charge(item.data().len());
        // Convert the expiry time from the participant's clock to this group's.
        let item = item.rebase_expiry(imported.participant_time, data.clock.ttl_time());
        write_item(data, item);
        None
    }

    /// Rolls `data` back to `savepoint`, and routes the writes that it had from `first_write` on.
    pub fn route_writes(
        &mut self,
        data: &mut StagedData<'_>,
        mut savepoint: DataSavepoint,
        first_write: usize,
    ) {
        let writes = encode_writes_since(data.overlay, first_write);
        // Page edits are kept: they are all local, because `ImportedPages` holds the others.
        savepoint.pages = data.pages.savepoint();
        data.undo(savepoint);
        data.budget.charge(writes.len());
        for item in decode_items(&writes) {
            match data.key_range.contains_client_key(item.key) {
                true => write_item(data, item),
                false => self.push_write(item, data.clock),
            }
        }
    }

    /// Adds a write to an imported key to the write set of its lock.
    pub(in crate::store) fn push_write(&mut self, item: TxnItem<'_>, clock: ExpiryClock) {
        Arc::make_mut(self.txn_locks).push_write(item, self.term, clock.ttl_time());
    }
}

/// Encodes the overlay's writes from `first_write` on as items.
fn encode_writes_since(overlay: &Overlay, first_write: usize) -> Vec<u8> {
    let mut writes: Vec<_> = overlay.writes()[first_write..]
        .iter()
        .map(|write| {
            let content = match overlay.stored_value(write) {
                None => Content::Deleted {
                    revision: write.revision,
                },
                Some(stored) if write.is_ttl_only => Content::Touched(stored),
                Some(stored) => Content::Present(stored),
            };
            TxnItem {
                key: overlay.key(write),
                content,
                cause: write.cause,
            }
        })
        .collect();
    if writes.iter().map(TxnItem::encoded_len).sum::<usize>() > WRITE_SET_COMPACT_BYTES {
        drop_superseded_writes(&mut writes);
    }
    let mut bytes = Vec::with_capacity(writes.iter().map(TxnItem::encoded_len).sum());
    writes.iter().for_each(|item| item.encode_into(&mut bytes));
    bytes
}

/// Sorts `writes` by key, and merges the writes of each key. The key ends with the same value, and
/// its watchers still learn that it was written.
fn drop_superseded_writes(writes: &mut Vec<TxnItem<'_>>) {
    writes.sort_by_key(|item| item.key);
    let mut key_with_kept_put = None;
    writes.dedup_by(|later, kept| {
        if later.key != kept.key {
            return false;
        }
        match (later.content, &mut kept.content) {
            // A put stays a put if only its TTL changes afterwards.
            (Content::Touched(stored), Content::Present(old) | Content::Touched(old)) => {
                *old = stored
            }
            // A put without a Redis event keeps the earlier put's, which may wake a blocked client.
            (Content::Present(stored), Content::Present(old))
                if later.cause == Event::Silent as u8 =>
            {
                *old = stored
            }
            // One put stays before a deletion, so that a WATCH of the absent key notices it.
            (Content::Deleted { .. }, Content::Present(_))
                if key_with_kept_put != Some(later.key) =>
            {
                key_with_kept_put = Some(later.key);
                return false;
            }
            _ => *kept = *later,
        }
        true
    });
}

//! The coordinator's steps of a cross-shard transaction (see `mod.rs` for the protocol). The
//! coordinator is the shard that executes the transaction in its own log.
//!
//! - *Import* copies a participant shard's lock into this group, with the locked keys and their
//!   values (the read set).
//! - *Decide* ends the use of the imported keys, and returns the writes made to them (the write
//!   set). There is no vote: an aborted transaction simply has no writes.
//! - *Forget* deletes the coordinator's copy of the lock.
//!
//! Each step returns `Some((revision, bytes))`, or `None` if it is rejected. Only decide fills in
//! the pair.

use std::sync::Arc;

use super::StepResult;
use super::lock_table::{TXN_LOCKS_MAX, TxnLock};
use super::payload::{LockId, TxnPayload, decode_items};
use crate::command::Command;
use crate::store::apply::executor::Executor;

impl Executor<'_> {
    /// Imports a participant's read set. `command.number` is the term in which this group's leader
    /// requested the lock, and must still be the current term. `revision` is this command's
    /// revision. It must exceed the revision at which the participant created the lock, so that
    /// later writes give the locked keys higher revisions than they had.
    pub(super) fn import(&mut self, command: &Command<'_>, revision: u64) -> StepResult {
        // Each shard has its own clock, which its log entries advance. The items' expiry times
        // refer to the participant's clock, whose reading is in the payload's `number` field.
        let TxnPayload {
            lock_id,
            time_or_chunk_index: participant_time,
            items,
            ..
        } = TxnPayload::decode(command.value)?;
        let imported = &self.apply_batch.txn_locks.imported;
        let is_new =
            lock_id.coordinator() == self.context.group && !imported.contains_key(&lock_id);
        let is_current = command.number as u64 == self.term && lock_id.revision() < revision;
        if !is_new || !is_current || imported.len() >= TXN_LOCKS_MAX {
            return None;
        }
        // Commands may use the imported keys only in the current term. The lock keeps that term in
        // its `term_or_next_chunk` field.
        let lock = TxnLock::new(participant_time, self.term, items.to_vec())?;
        Arc::make_mut(&mut self.apply_batch.txn_locks)
            .imported
            .insert(lock_id, Arc::new(lock));
        Some(Default::default())
    }

    /// Marks the lock as decided, after which commands can no longer use its keys. The write set is
    /// fetched in chunks, one per decide command, and `command.number` is the chunk's index.
    /// Returns the highest revision in that chunk, and the chunk. An unknown lock has an empty
    /// write set.
    pub(super) fn decide(&mut self, command: &Command<'_>) -> StepResult {
        let (lock_id, chunk_index) = (
            LockId(command.value.try_into().ok()?),
            command.number as u64,
        );
        // `term_or_next_chunk` holds the term of the import until the lock is decided, and zero
        // afterwards.
        let undecided = self
            .apply_batch
            .txn_locks
            .imported
            .get(&lock_id)
            .filter(|lock| lock.term_or_next_chunk != 0);
        if let Some(decided) = undecided.map(|lock| lock.to_decided()) {
            Arc::make_mut(&mut self.apply_batch.txn_locks)
                .imported
                .insert(lock_id, Arc::new(decided));
        }
        let chunks = self
            .apply_batch
            .txn_locks
            .imported
            .get(&lock_id)
            .and_then(|lock| lock.write_set().get(chunk_index as usize..));
        let (chunk, remaining_chunks) = match chunks {
            Some([chunk, rest @ ..]) => (&chunk[..], rest.len() as u32),
            _ => (&[][..], 0),
        };
        // Counts towards this log entry's limit on work (see `cost.rs`).
        self.budget.charge(chunk.len());
        let highest_revision = decode_items(chunk).map(|item| item.stored.revision).max();
        Some((
            highest_revision.unwrap_or(0),
            TxnPayload {
                lock_id,
                time_or_chunk_index: chunk_index,
                item_or_chunk_count: remaining_chunks,
                items: chunk,
            }
            .encode(),
        ))
    }

    /// Deletes the coordinator's copy of a lock, after the participants have applied the write set.
    pub(super) fn forget(&mut self, command: &Command<'_>) -> StepResult {
        let lock_id = LockId(command.value.try_into().ok()?);
        Arc::make_mut(&mut self.apply_batch.txn_locks)
            .imported
            .remove(&lock_id);
        Some(Default::default())
    }
}

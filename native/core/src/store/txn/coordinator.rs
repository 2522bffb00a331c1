//! The coordinator's steps of a cross-shard transaction (see `mod.rs` for the protocol). The
//! coordinator is the shard that executes the transaction in its own log. *Import* copies the keys
//! and values that a participant shard has locked, the read set, into this group. *Decide* stops
//! commands from using the imported keys, and returns the writes to them, the write set; an empty
//! write set is an abort. *Forget* deletes the coordinator's copy of the lock.
//!
//! Each step returns a revision and bytes as its result, or `None` if it is rejected.

use std::sync::Arc;

use super::StepResult;
use super::lock_table::{TXN_LOCKS_MAX, TxnLock};
use super::payload::{LockId, TxnPayload, decode_items};
use crate::command::Command;
use crate::store::apply::executor::Executor;

impl Executor<'_> {
    /// Imports a participant's read set. `command.number` is the term of this group's leader when
    /// it requested the lock, and must still be the current term. This command's `revision` must
    /// exceed the lock's, so that later writes give the locked keys higher revisions than they had.
    pub(super) fn import(&mut self, command: &Command<'_>, revision: u64) -> StepResult {
        let TxnPayload {
            lock_id,
            number: participant_time,
            items,
            ..
        } = TxnPayload::decode(command.value)?;
        let imported = &self.open_batch.txn_locks.imported;
        let is_new =
            lock_id.coordinator() == self.context.group && !imported.contains_key(&lock_id);
        let is_current = command.number as u64 == self.term && lock_id.revision() < revision;
        if !is_new || !is_current || imported.len() >= TXN_LOCKS_MAX {
            return None;
        }
        // The lock's `stage` is the term in which commands may use it.
        let lock = TxnLock::new(participant_time, self.term, items.to_vec())?;
        Arc::make_mut(&mut self.open_batch.txn_locks)
            .imported
            .insert(lock_id, Arc::new(lock));
        Some(Default::default())
    }

    /// Sets the lock's `stage` to zero, after which commands can no longer use its keys. The write
    /// set is returned in chunks, one per decide command: the result is the highest revision in
    /// chunk `command.number`, and that chunk. An unknown lock has an empty write set.
    pub(super) fn decide(&mut self, command: &Command<'_>) -> StepResult {
        let (lock_id, chunk_index) = (
            LockId(command.value.try_into().ok()?),
            command.number as u64,
        );
        let undecided = self
            .open_batch
            .txn_locks
            .imported
            .get(&lock_id)
            .filter(|lock| lock.stage != 0);
        if let Some(decided) = undecided.map(|lock| lock.to_decided()) {
            Arc::make_mut(&mut self.open_batch.txn_locks)
                .imported
                .insert(lock_id, Arc::new(decided));
        }
        let chunks = self
            .open_batch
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
        let highest_revision = decode_items(chunk).map(|item| item.entry.revision).max();
        Some((
            highest_revision.unwrap_or(0),
            TxnPayload {
                lock_id,
                number: chunk_index,
                count: remaining_chunks,
                items: chunk,
            }
            .encode(),
        ))
    }

    /// Deletes the coordinator's copy of a lock, after the participants have applied the write set.
    pub(super) fn forget(&mut self, command: &Command<'_>) -> StepResult {
        let lock_id = LockId(command.value.try_into().ok()?);
        Arc::make_mut(&mut self.open_batch.txn_locks)
            .imported
            .remove(&lock_id);
        Some(Default::default())
    }
}

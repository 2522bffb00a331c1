//! The coordinator's steps of a cross-shard transaction (see `mod.rs` for the protocol). The
//! coordinator is the shard that executes the transaction in its own log. A *participant* is
//! another shard, which has locked some of the transaction's keys for it.
//!
//! - *Import* copies a participant shard's lock into this group, with the locked keys and their
//!   values (the read set).
//! - *Decide* ends the use of the imported keys, and returns the writes made to them (the write
//!   set). There is no vote: an aborted transaction simply has no writes.
//! - *Forget* deletes the coordinator's copy of the lock.
//!
//! A step returns `None` if it is rejected.

use std::sync::Arc;

use super::lock_table::{TXN_LOCKS_MAX, TxnLock, TxnLocks};
use super::payload::{ItemState, LockId, StepResult, TxnItem, TxnPayload, decode_items};
use crate::command::Command;
use crate::store::apply::cost::CostBudget;

/// The result of a step that has no revision and no bytes to report.
const EMPTY_SUCCESS: StepResult = Some((0, Vec::new()));

/// Imports a participant's read set. `revision` is this command's revision, a number that grows
/// with each command of the group.
pub(in crate::store) fn import(
    txn_locks: &mut Arc<TxnLocks>,
    group: u32,
    term: u64,
    command: &Command<'_>,
    revision: u64,
) -> StepResult {
    // Each shard has its own clock, which its log entries advance. The items' expiry times
    // refer to the participant's clock, which read `participant_time` when the keys were
    // locked.
    let TxnPayload {
        lock_id,
        time_or_chunk_index: participant_time,
        items,
        ..
    } = TxnPayload::decode(command.value)?;
    let (mut keys, mut pages) = (Vec::new(), Vec::new());
    for item in decode_items(items) {
        match item.state {
            ItemState::ReadPage => pages.push(item),
            _ => item.encode_into(&mut keys),
        }
    }
    if keys.is_empty() {
        return import_pages(txn_locks, lock_id, term, &pages);
    }
    let imported = &txn_locks.imported;
    let is_new = lock_id.coordinator() == group && !imported.contains_key(&lock_id);
    // Reject a lock that was requested under an earlier leader, whose transaction may have been
    // aborted since.
    let requested_in_term = command.number as u64;
    let is_current = requested_in_term == term;
    // The transaction's writes get this group's revisions, and a key's revision must not fall.
    let is_revision_ahead = lock_id.revision() < revision;
    if !is_new || !is_current || !is_revision_ahead || imported.len() >= TXN_LOCKS_MAX {
        return None;
    }
    // Commands may use the imported keys only in the current term. So the lock records it.
    let lock = TxnLock::new(participant_time, term, keys)?;
    Arc::make_mut(txn_locks)
        .imported
        .insert(lock_id, Arc::new(lock));
    import_pages(txn_locks, lock_id, term, &pages)
}

/// Adds pages to the read set of a lock that commands may still use.
fn import_pages(
    txn_locks: &mut Arc<TxnLocks>,
    lock_id: LockId,
    term: u64,
    pages: &[TxnItem<'_>],
) -> StepResult {
    let lock = Arc::make_mut(txn_locks).imported.get_mut(&lock_id);
    let lock = Arc::make_mut(lock.filter(|lock| lock.term_or_next_chunk == term)?);
    pages.iter().for_each(|page| lock.push_item(*page));
    EMPTY_SUCCESS
}

/// Marks the lock as decided, after which commands can no longer use its keys. The write set is
/// fetched in chunks, one per decide command, and `command.number` is the chunk's index.
/// Returns the chunk with its highest revision, which the participant must pass before it
/// applies the chunk. A lock that was never imported has an empty write set, which aborts its
/// transaction.
pub(in crate::store) fn decide(
    txn_locks: &mut Arc<TxnLocks>,
    budget: &mut CostBudget,
    command: &Command<'_>,
) -> StepResult {
    let lock_id = LockId(command.value.try_into().ok()?);
    let chunk_index = command.number as u64;
    let undecided = txn_locks
        .imported
        .get(&lock_id)
        .filter(|lock| !lock.is_decided());
    if let Some(decided) = undecided.map(|lock| lock.to_decided()) {
        Arc::make_mut(txn_locks)
            .imported
            .insert(lock_id, Arc::new(decided));
    }
    let chunk = txn_locks.write_set_chunk(lock_id, chunk_index);
    // Counts towards this log entry's limit on work (see `cost.rs`).
    budget.charge(chunk.items.len());
    let highest_revision = decode_items(chunk.items)
        .map(|item| item.stored.revision)
        .max();
    Some((highest_revision.unwrap_or(0), chunk.encode()))
}

/// Deletes the coordinator's copy of a lock, after the participants have applied the write set.
pub(in crate::store) fn forget(txn_locks: &mut Arc<TxnLocks>, command: &Command<'_>) -> StepResult {
    let lock_id = LockId(command.value.try_into().ok()?);
    Arc::make_mut(txn_locks).imported.remove(&lock_id);
    EMPTY_SUCCESS
}

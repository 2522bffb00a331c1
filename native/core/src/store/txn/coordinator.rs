//! The coordinator's steps of a cross-shard transaction: import, decide and forget. `mod.rs`
//! describes the protocol.

use std::sync::Arc;

use super::cross_shard::KeyOwnership;
use super::lock_table::{LockState, TXN_LOCKS_MAX, TxnLock, TxnLocks};
use super::payload::{LockId, ReadSet, TxnItem, decode_items};
use crate::store::apply::outcome::{Executed, Outcome, Rejection};
use crate::store::apply::staged_data::StagedData;

/// Copies a participant's lock and its read set into this group, so that commands of this term
/// can use the keys. A large read set arrives in parts, of which only the first has keys.
pub(in crate::store) fn import(
    ownership: &mut KeyOwnership<'_>,
    group: u32,
    read_set: &[u8],
    requested_in_term: u64,
    revision: u64,
) -> Executed {
    let term = ownership.term;
    let read_set = ReadSet::decode(read_set).ok_or(Rejection::MalformedPayload)?;
    // The transaction of a lock that an earlier leader requested may have been aborted since.
    if requested_in_term != term {
        return Err(Rejection::StaleTerm.into());
    }
    let (pages, keys): (Vec<_>, Vec<_>) =
        decode_items(read_set.items).partition(TxnItem::is_read_page);
    let locks = Arc::make_mut(ownership.txn_locks);
    if !keys.is_empty() {
        check_new_lock(locks, read_set.lock_id, group, revision)?;
        let state = LockState::Imported {
            term,
            participant_time: read_set.participant_time,
        };
        let lock = TxnLock::new(state, keys).ok_or(Rejection::MalformedPayload)?;
        locks.imported.insert(read_set.lock_id, Arc::new(lock));
    }
    add_pages(locks, read_set.lock_id, term, pages)
}

fn check_new_lock(
    locks: &TxnLocks,
    id: LockId,
    group: u32,
    revision: u64,
) -> Result<(), Rejection> {
    if id.coordinator() != group || locks.imported.contains_key(&id) {
        return Err(Rejection::WrongLock);
    }
    // The transaction's writes get this group's revisions, and a key's revision must not fall.
    if id.revision() >= revision {
        return Err(Rejection::RevisionBehind);
    }
    let has_room = locks.imported.len() < TXN_LOCKS_MAX;
    has_room.then_some(()).ok_or(Rejection::TooManyLocks)
}

/// Adds pages of collections to a lock that was imported in `term`.
fn add_pages(locks: &mut TxnLocks, id: LockId, term: u64, pages: Vec<TxnItem>) -> Executed {
    let lock = locks.imported.get_mut(&id);
    let usable = lock.filter(|lock| lock.participant_time_in(term).is_some());
    let lock = Arc::make_mut(usable.ok_or(Rejection::WrongLock)?);
    pages.into_iter().for_each(|page| lock.push_item(page));
    Ok(Outcome::Done)
}

/// Ends the use of the lock's keys, and returns one chunk of the writes made to them. There is no
/// vote: a lock that was never imported has an empty write set, which aborts its transaction.
pub(in crate::store) fn decide(
    data: &mut StagedData<'_>,
    txn_locks: &mut Arc<TxnLocks>,
    lock_id: LockId,
    chunk_index: u32,
) -> Executed {
    let undecided = txn_locks
        .imported
        .get(&lock_id)
        .filter(|lock| lock.state != LockState::Decided);
    if let Some(decided) = undecided.map(|lock| lock.to_decided()) {
        Arc::make_mut(txn_locks)
            .imported
            .insert(lock_id, Arc::new(decided));
    }
    let chunk = txn_locks.write_set_chunk(lock_id, chunk_index);
    data.budget.charge(chunk.items.len());
    Ok(Outcome::WriteSetChunk {
        bytes: chunk.encode(),
        highest_revision: chunk.highest_revision(),
    })
}

/// Deletes the coordinator's copy of a lock, after the participants have applied the write set.
pub(in crate::store) fn forget(txn_locks: &mut Arc<TxnLocks>, lock_id: LockId) -> Executed {
    Arc::make_mut(txn_locks).imported.remove(&lock_id);
    Ok(Outcome::Done)
}

//! The steps of a cross-shard transaction on a participant, a shard that has some of the
//! transaction's keys (see `mod.rs` for the protocol). *Prepare* locks keys and returns their
//! values (the *read set*) to the coordinator, the shard that executes the transaction. *Resolve*
//! applies the coordinator's writes (the *write set*) to those keys, and unlocks them. A step
//! returns `None` if it is rejected and may be retried.
//!
//! A *revision* is a number that grows with each command of a group. Steps write to the overlay,
//! which collects the changes that are not yet in RocksDB.

use std::sync::Arc;

use eraft_redis::ValueType;

use super::lock_table::{TXN_LOCKS_MAX, TxnLock, TxnLocks};
use super::page_reader::PageReader;
use super::payload::{
    FETCH_TAG, ITEMS_BYTES_MAX, ItemState, LockId, StepResult, TxnItem, TxnPayload, Wanted,
    decode_items, decode_lock_requests,
};
use crate::command::Command;
use crate::command::limits::KEY_BYTES_MAX;
use crate::store::StoreError;
use crate::store::apply::delete_range::RangeScanner;
use crate::store::apply::staged_data::StagedData;
use crate::store::db::database::Database;
use crate::store::db::keys::{NEVER, data_prefix, page_key};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::expiry::timer::Timer;
use crate::store::shard::published::PublishedGroups;

#[derive(Default)]
struct ReadSet {
    items: Vec<u8>,
    /// The number of keys and gaps.
    count: u32,
    /// Set if the last key has more pages.
    remaining_walks: Option<Vec<u8>>,
}

impl ReadSet {
    fn encode(self, lock_id: LockId, data: &StagedData<'_>) -> Vec<u8> {
        TxnPayload {
            lock_id,
            time_or_chunk_index: data.clock.ttl_time(),
            item_or_chunk_count: self.count,
            items: &self.items,
        }
        .encode_read_set(self.remaining_walks)
    }
}

/// Locks the requested keys in order, and returns the read set. Stops at the first key that is
/// in another shard, does not fit into the result, or exceeds the log entry's limit on work
/// (`budget`). Locks nothing if it reaches a key that is already locked. `command.number` is
/// the coordinator's group id. A gap is treated like a key.
pub(in crate::store) fn prepare(
    data: &mut StagedData<'_>,
    ranges: &RangeScanner<'_>,
    txn_locks: &mut Arc<TxnLocks>,
    group: u32,
    command: &Command<'_>,
    revision: u64,
) -> Result<StepResult, StoreError> {
    if let [FETCH_TAG, request @ ..] = command.value {
        return fetch(data, txn_locks, command.key, request);
    }
    let lock_id = LockId::new(group, command.number as u32, revision);
    let Some(read_set) = read_requested(data, ranges, txn_locks, command.value)? else {
        return Ok(None);
    };
    // The coordinator keeps the values, so this lock needs only the keys. `resolve` later
    // applies the write set in chunks, starting with chunk 0.
    let lock = TxnLock::from_items(
        /* term_or_next_chunk */ 0,
        decode_items(&read_set.items),
    );
    let Some(lock) = lock.filter(|_| txn_locks.prepared.len() < TXN_LOCKS_MAX) else {
        return Ok(None);
    };
    Arc::make_mut(txn_locks)
        .prepared
        .insert(lock_id, Arc::new(lock));
    Ok(Some((revision, read_set.encode(lock_id, data))))
}

/// Returns more pages of `key`. Its lock must still exist, so that they match the header.
fn fetch(
    data: &mut StagedData<'_>,
    txn_locks: &TxnLocks,
    key: &[u8],
    request: &[u8],
) -> Result<StepResult, StoreError> {
    let is_locked_by = |lock_id| {
        let lock = txn_locks.prepared.get(&LockId(lock_id));
        lock.is_some_and(|lock| lock.find(key).is_some())
    };
    let Some((&lock_id, walks)) = request
        .split_first_chunk()
        .filter(|(id, _)| is_locked_by(**id))
    else {
        return Ok(None);
    };
    let mut read_set = ReadSet::default();
    read_set.remaining_walks =
        PageReader::resume(key, walks).read_into(data, &mut read_set.items)?;
    Ok(Some((
        /* no revision to report */ 0,
        read_set.encode(LockId(lock_id), data),
    )))
}

/// Returns `None` if it reaches a locked key.
fn read_requested(
    data: &mut StagedData<'_>,
    ranges: &RangeScanner<'_>,
    txn_locks: &TxnLocks,
    requests: &[u8],
) -> Result<Option<ReadSet>, StoreError> {
    let key_range = data.key_range;
    let is_local = |item: &TxnItem<'_>| match item.gap_end() {
        Some(end) => key_range.covers(item.key, end),
        None => key_range.contains(item.key),
    };
    let (mut read_set, mut bytes_max) = (ReadSet::default(), ITEMS_BYTES_MAX);
    for (request, wanted) in decode_lock_requests(requests).take_while(|(item, _)| is_local(item)) {
        if txn_locks.blocks_item(&request) {
            return Ok(None);
        }
        let current;
        let mut item = match wanted {
            Wanted::Nothing => request,
            // A range condition needs the answer, and the next prepare command has a new budget.
            Wanted::Existence if !data.budget.allows_existence_check() => break,
            Wanted::Existence => TxnItem::from_existence(request.key, data.exists(request.key)?),
            Wanted::Value | Wanted::ValueAndPages { .. } => {
                // If the key was written recently, `current` only points into `overlay`, the
                // unwritten values, and `stored` fetches it from there.
                current = data.read_and_charge(request.key)?;
                TxnItem::from_stored(request.key, current.stored(data.overlay))
            }
            Wanted::Count { end, count_max } => {
                // Splits may replace the lock's two outer bounds with longer keys.
                bytes_max = ITEMS_BYTES_MAX - 2 * KEY_BYTES_MAX;
                request.with_gap_count(ranges.count_keys(
                    data,
                    request.key,
                    end,
                    count_max.into(),
                )?)
            }
        };
        item.stored.expires_at = data.clock.deadline(item.stored.expires_at);
        // A gap that exceeds the budget by itself stays partly counted, since no retry could help.
        let is_over_budget = data.budget.rejection().is_some();
        if read_set.items.len() + item.encoded_len() > bytes_max
            || (is_over_budget && read_set.count > 0)
        {
            break;
        }
        item.encode_into(&mut read_set.items);
        read_set.count += 1;
        if let Wanted::ValueAndPages { hint } = wanted
            && item.stored.value_type != ValueType::String
        {
            let pages = PageReader::start(request.key, item.stored.bytes, hint);
            read_set.remaining_walks = pages.read_into(data, &mut read_set.items)?;
            if read_set.remaining_walks.is_some() {
                break;
            }
        }
    }
    Ok(Some(read_set))
}

/// Applies one chunk of the write set to the locked keys of this shard, and unlocks them after
/// the last chunk. Returns the end of this shard's range: a split may have moved the other
/// locked keys to the shard that begins there.
///
/// SAFETY: any node may deliver a chunk, at any time and more than once.
/// Claim:   each write is applied once and in order. It keeps the revision that the coordinator
///          gave it, and later writes in this group have higher revisions.
/// Why:     a chunk is accepted only if it is the next one of a lock that still exists, and if
///          its revisions are below that of this command. Lock ids are never reused.
/// Tested:  tests/store/txn.rs
pub(in crate::store) fn resolve(
    data: &mut StagedData<'_>,
    txn_locks: &mut Arc<TxnLocks>,
    command: &Command<'_>,
    revision: u64,
) -> StepResult {
    let payload = TxnPayload::decode(command.value)?;
    let chunk_index = payload.time_or_chunk_index;
    let remaining_chunks = payload.item_or_chunk_count;
    let next_chunk = |lock: &TxnLock| lock.term_or_next_chunk;
    let success = Some((
        /* no revision to report */ 0,
        data.key_range.end.clone(),
    ));
    let lock = txn_locks.prepared.get(&payload.lock_id);
    let Some(lock) = lock.filter(|lock| next_chunk(lock) <= chunk_index).cloned() else {
        // A duplicate: this chunk was already applied.
        return success;
    };
    // Reject a chunk that arrives too early, or whose revisions this group has not reached. To
    // avoid the latter, the sender announces the chunk's highest revision in the command, and
    // this group then advances its own revision past it.
    if next_chunk(&lock) < chunk_index
        || decode_items(payload.items).any(|item| item.stored.revision >= revision)
    {
        return None;
    }
    for item in decode_items(payload.items).filter(|item| lock.find(item.key).is_some()) {
        write_item(data, item);
    }
    let prepared = &mut Arc::make_mut(txn_locks).prepared;
    match remaining_chunks {
        0 => drop(prepared.remove(&payload.lock_id)),
        _ => Arc::make_mut(prepared.get_mut(&payload.lock_id)?).term_or_next_chunk += 1,
    }
    success
}

/// Writes one item to this group, and updates the timer that schedules the key's expiry. A
/// participant calls this for the items of a write set. A coordinator also calls it to make a
/// temporary copy of a key from a read set (see `cross_shard.rs`).
pub(super) fn write_item(
    data: &mut StagedData<'_>,
    TxnItem {
        state,
        cause,
        key,
        stored: entry,
    }: TxnItem<'_>,
) {
    match state {
        ItemState::Unread | ItemState::Gap | ItemState::PartlyCountedGap | ItemState::ReadPage => {
            return;
        }
        ItemState::WrittenPage => {
            let slot = data
                .pages
                .slot(data.keyspace, key, /* number */ entry.expires_at);
            return data.pages.replace(slot, entry.bytes);
        }
        ItemState::Absent => data.overlay.delete(key, entry.revision),
        ItemState::Present | ItemState::Touched => {
            data.overlay.put(key, entry.revision, entry.bytes)
        }
    }
    // Record what watchers are told: why the key changed, and whether only its TTL did.
    let write = data.overlay.last_write();
    write.cause = cause;
    write.value_type = entry.value_type;
    write.is_ttl_only = state == ItemState::Touched;
    match (state, entry.expires_at) {
        // The key's TTL was removed, so delete its timer.
        (ItemState::Touched, NEVER) => data.timers.delete_row(key),
        (_, expires_at) => data.set_expiry_of_last_write(key, expires_at),
    }
}

/// Finishes the transactions that have locked this group's keys, directly and without the Raft
/// log. Used while the shards of an offline store are merged (see `merge.rs`). Applies the
/// coordinators' write sets to the keys for which `owns_key` is true, and deletes the group's
/// lock rows.
pub(in crate::store) fn resolve_txn_locks_offline(
    database: &Database,
    published: &PublishedGroups,
    group: u32,
    owns_key: impl Fn(&[u8]) -> bool,
) -> Result<(), StoreError> {
    let descriptor = published.descriptor(group).ok_or(StoreError::WrongShard)?;
    let keyspace = descriptor.data_keyspace.id();
    let mut batch = WriteBatchBuilder::started();
    for (lock_id, prepared_lock) in &descriptor.txn_locks.prepared {
        let coordinator_locks = published.txn_locks(lock_id.coordinator());
        let write_set = coordinator_locks
            .imported
            .get(lock_id)
            .map_or(&[][..], |lock| lock.write_set());
        let write_set = write_set.iter().flat_map(|chunk| decode_items(chunk));
        for item @ TxnItem {
            state,
            key,
            stored: entry,
            ..
        } in
            write_set.filter(|item| prepared_lock.find(item.key).is_some() && owns_key(item.key))
        {
            if let Some(number) = item.page_number() {
                batch.set_page(keyspace, &page_key(key, number), entry.bytes);
                continue;
            }
            match state {
                ItemState::Absent => batch.delete(&data_prefix(keyspace), key),
                _ => batch.put_value(&data_prefix(keyspace), key, entry),
            }
            if entry.expires_at != NEVER {
                batch.put_timer(keyspace, key, Timer::at(entry.expires_at));
            }
        }
    }
    TxnLocks::default().write_diff(
        &descriptor.txn_locks,
        descriptor.group_keyspace.id(),
        &mut batch,
    );
    database.write(batch.finish(), /* no_slowdown */ false)
}

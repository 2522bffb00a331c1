//! Transactions that are in progress when a cross-shard snapshot is pinned (see
//! `read/cross_shard_snapshots.rs`). A transaction's writes take effect in the coordinator's log,
//! and reach a participant only later. So they are copied from the coordinator's part of the
//! snapshot to the participant's part, which would otherwise lack committed writes. `mod.rs`
//! describes the steps prepare, import and resolve, and `lock_table.rs` the locks.

use super::lock_table::TxnLocks;
use super::payload::{Content, TxnItem, WriteSetChunk, decode_items};
use crate::store::db::keys::{Prefix, data_prefix, page_key, page_prefix, timer_prefix};
use crate::store::db::rows::PendingRows;
use crate::store::db::value::StoredValue;
use crate::store::expiry::clock::Expiry;
use crate::store::expiry::timer::Timer;

/// On a participant, adds to `rows` the rows that applying this chunk of a write set would
/// write to the data keyspace `keyspace`. Returns `None` if the chunk is malformed, or this
/// group does not have its lock.
pub(in crate::store) fn add_pending_rows(
    txn_locks: &TxnLocks,
    chunk: &[u8],
    keyspace: u32,
    rows: &mut PendingRows,
) -> Option<()> {
    let chunk = WriteSetChunk::decode(chunk)?;
    let lock = txn_locks.prepared.get(&chunk.lock_id)?;
    // A split may have moved some of the lock's keys to another group.
    for item in decode_items(chunk.items).filter(|item| lock.find(item.key).is_some()) {
        add_written_rows(item, keyspace, rows);
    }
    Some(())
}

/// Adds the rows that one item of a write set writes.
pub(super) fn add_written_rows(item: TxnItem<'_>, keyspace: u32, rows: &mut PendingRows) {
    if let Content::Page { number, bytes, .. } = item.content {
        let row_key = [&page_prefix(keyspace)[..], &page_key(item.key, number)].concat();
        rows.insert(row_key, (!bytes.is_empty()).then(|| bytes.to_vec()));
        return;
    }
    let row_key = |prefix: Prefix| [&prefix[..], item.key].concat();
    let row = item.stored().map(encode_row);
    rows.insert(row_key(data_prefix(keyspace)), row);
    if let Some(Expiry::Ttl(due)) = item.stored().map(|stored| stored.expiry) {
        let timer = Timer::at(due).encode(|parts| parts.concat());
        rows.insert(row_key(timer_prefix(keyspace)), Some(timer));
    }
}

fn encode_row(value: StoredValue<'_>) -> Vec<u8> {
    let (header, length) = value.header();
    [&header[..length], value.bytes].concat()
}

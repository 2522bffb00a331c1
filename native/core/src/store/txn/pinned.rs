//! Transactions that are in progress when a cross-shard snapshot is pinned (see
//! `read/cross_shard_snapshots.rs`). A transaction's writes take effect in the coordinator's log,
//! and reach a participant only later. So they are copied from the coordinator's part of the
//! snapshot to the participant's part, which would otherwise lack committed writes. `mod.rs`
//! describes the steps prepare, import and resolve, and `lock_table.rs` the locks.

use super::lock_table::{TxnLockInfo, TxnLocks};
use super::payload::{ItemState, LockId, TxnPayload, decode_items};
use crate::store::db::keys::{NEVER, Prefix, StoredValue, data_prefix, timer_prefix};
use crate::store::read::rows::PendingRows;

impl TxnLocks {
    /// Describes the locks on this group's own keys.
    pub(in crate::store) fn prepared_infos(&self) -> Vec<TxnLockInfo> {
        let locks = self.prepared.iter();
        locks.map(|(lock_id, lock)| lock.info(*lock_id)).collect()
    }

    /// On the coordinator, encodes one chunk of a lock's write set: the transaction's writes to
    /// one participant's keys. The chunk is empty if this group has no copy of the lock.
    pub(in crate::store) fn write_set_chunk(&self, lock_id: [u8; 16], index: usize) -> Vec<u8> {
        let lock_id = LockId(lock_id);
        let lock = self.imported.get(&lock_id);
        let (items, remaining) = match lock.and_then(|lock| lock.write_set().get(index..)) {
            Some([chunk, rest @ ..]) => (&chunk[..], rest.len() as u32),
            _ => (&[][..], 0),
        };
        let payload = TxnPayload {
            lock_id,
            time_or_chunk_index: index as u64,
            item_or_chunk_count: remaining,
            items,
        };
        payload.encode()
    }

    /// On a participant, adds to `rows` the rows that applying this chunk of a write set would
    /// write to the data keyspace `keyspace`. Returns `None` if the chunk is malformed, or this
    /// group does not have its lock.
    pub(in crate::store) fn add_pending_rows(
        &self,
        chunk: &[u8],
        keyspace: u32,
        rows: &mut PendingRows,
    ) -> Option<()> {
        let payload = TxnPayload::decode(chunk)?;
        let lock = self.prepared.get(&payload.lock_id)?;
        // A split may have moved some of the lock's keys to another group.
        for item in decode_items(payload.items).filter(|item| lock.find(item.key).is_some()) {
            let row_key = |prefix: Prefix| [&prefix[..], item.key].concat();
            let row = (item.state != ItemState::Absent).then(|| encode_row(item.stored));
            rows.insert(row_key(data_prefix(keyspace)), row);
            if item.stored.expires_at != NEVER {
                // A timer row schedules the key's expiry. Its revision field holds the due time.
                let timer = StoredValue {
                    revision: item.stored.expires_at,
                    expires_at: NEVER,
                    bytes: &[],
                };
                rows.insert(row_key(timer_prefix(keyspace)), Some(encode_row(timer)));
            }
        }
        Some(())
    }
}

fn encode_row(value: StoredValue<'_>) -> Vec<u8> {
    let (header, length) = value.header();
    [&header[..length], value.bytes].concat()
}

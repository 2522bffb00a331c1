//! Measures the live data of a shard incrementally, to decide whether and where to split it.
//! RocksDB's own estimate is not used because it also counts deleted, overwritten and expired rows.

use rocksdb::ReadOptions;

use crate::store::db::keys::{PREFIX_BYTES, data_row_range_between};
use crate::store::db::value::StoredValue;
use crate::store::{ReadSnapshot, StoreError};

/// The limits of one `measure_live_bytes` call, which keep it to a few milliseconds.
const ROWS_MAX: usize = 16 * 1024;
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// Implements `Store::measure_live_bytes`.
pub(in crate::store) fn measure_live_bytes(
    snapshot: &ReadSnapshot,
    first: &[u8],
    target_bytes: usize,
    out: &mut Vec<u8>,
) -> Result<(), StoreError> {
    // The descriptor has the shard's key range, and the keyspace (RocksDB key prefix) of its
    // data.
    let descriptor = snapshot.descriptor();
    if !descriptor.key_range.contains(first) {
        return Ok(());
    }
    let (from, end) = data_row_range_between(
        descriptor.data_keyspace.id(),
        first,
        &descriptor.key_range.end,
    );
    let mut options = ReadOptions::default();
    options.set_snapshot(snapshot.rocksdb_snapshot());
    options.set_iterate_upper_bound(end);
    options.fill_cache(false);
    let mut rows = snapshot.database().db.raw_iterator_opt(options);
    rows.seek(from);
    let (mut scanned_bytes, mut live_bytes, mut last_key) = (0, 0, Vec::new());
    // Expiry is judged by the timestamp of the last applied log entry.
    let now = snapshot.applied().clock();
    for _ in 0..ROWS_MAX {
        let Some((key, raw_value)) = rows.item() else {
            break;
        };
        // Without its prefix, the RocksDB key is the client's key.
        key[PREFIX_BYTES..].clone_into(&mut last_key);
        if let Some(stored) = StoredValue::parse_if_live(raw_value, now)? {
            live_bytes += last_key.len() + stored.bytes.len();
        }
        scanned_bytes += key.len() + raw_value.len();
        if live_bytes >= target_bytes || scanned_bytes >= BYTES_MAX {
            break;
        }
        rows.next();
    }
    rows.status()?;
    if scanned_bytes > 0 {
        out.extend_from_slice(&(live_bytes as u32).to_le_bytes());
        out.extend_from_slice(&last_key);
    }
    Ok(())
}

//! Measures the live keys and values of a shard, to decide whether and where to split it. RocksDB's
//! own estimate would also count deleted, overwritten and expired rows.

use crate::store::db::keys::{PREFIX_BYTES, data_row_range_between};
use crate::store::db::large_rows::RowHead;
use crate::store::db::rows::uncached;
use crate::store::db::value::StoredValue;
use crate::store::{ReadSnapshot, StoreError};

/// The limits of one `measure_live_bytes` call, which keep it to a few milliseconds.
const ROWS_MAX: usize = 16 * 1024;
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// Scans the shard from the key `first` on. Stops once it has seen `target_bytes` of live keys and
/// values, or reaches `ROWS_MAX` or `BYTES_MAX`. May read from disk.
///
/// Appends the result to `out`, unless there are no keys or `first` is outside the shard:
///
/// ```text
/// | live bytes, with the pages of collections, u64 LE | live keys u32 LE | last key scanned |
/// ```
/// The caller continues after the last key, or splits there once it has counted enough bytes.
pub fn measure_live_bytes(
    snapshot: &ReadSnapshot,
    first: &[u8],
    target_bytes: usize,
    out: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let descriptor = snapshot.descriptor();
    if !descriptor.key_range.contains(first) {
        return Ok(());
    }
    let keyspace = descriptor.data_keyspace.id();
    let range = data_row_range_between(keyspace, first, &descriptor.key_range.end);
    let mut rows = snapshot
        .rows(range, uncached(), /* reverse */ false)
        .without_bodies();
    let (mut scanned_bytes, mut live_bytes, mut last_key) = (0, 0, Vec::new());
    let mut live_keys = 0u32;
    // Expiry is judged by the timestamp of the last applied log entry.
    let now = snapshot.applied().clock();
    for _ in 0..ROWS_MAX {
        let Some((key, raw_value)) = rows.next_row()? else {
            break;
        };
        // Without its prefix, the RocksDB key is the client's key.
        key[PREFIX_BYTES..].clone_into(&mut last_key);
        let head = RowHead::of(raw_value);
        if let Some(stored) = StoredValue::parse_if_live(head.bytes, now)? {
            live_bytes += last_key.len() + stored.bytes.len() + head.omitted_bytes;
            if stored.is_collection() {
                let body = snapshot.body_of(key, raw_value, snapshot.uncached_options())?;
                let header = StoredValue::parse(body.as_deref().unwrap_or(raw_value))?.bytes;
                scanned_bytes += head.omitted_bytes;
                live_bytes = live_bytes.saturating_add(eraft_redis::page_bytes(header) as usize);
            }
            live_keys += 1;
        }
        scanned_bytes += key.len() + raw_value.len();
        if live_bytes >= target_bytes || scanned_bytes >= BYTES_MAX {
            break;
        }
    }
    if scanned_bytes > 0 {
        out.extend_from_slice(&(live_bytes as u64).to_le_bytes());
        out.extend_from_slice(&live_keys.to_le_bytes());
        out.extend_from_slice(&last_key);
    }
    Ok(())
}

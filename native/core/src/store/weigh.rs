//! Measures the live data of a group incrementally, for split checks. RocksDB's own estimate also
//! counts deleted, overwritten and expired rows.

use rocksdb::ReadOptions;

use super::keys::{PREFIX_BYTES, Stored, range_rows};
use super::{Store, StoreError};

/// The limits of one call, which takes a few milliseconds on a read thread.
const ROWS_MAX: usize = 16 * 1024;
const BYTES_MAX: usize = 4 * 1024 * 1024;

impl Store {
    /// Scans the group's keys from `first` until it has seen `target_bytes` of live keys and
    /// values, or reaches a limit. May read from disk.
    ///
    /// Appends the number of live bytes, as a little-endian u32, and then the last key scanned.
    /// Appends nothing if there are no keys.
    pub fn weigh(
        &self,
        group: u32,
        first: &[u8],
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let view = self.view(group).ok_or(StoreError::NotHere)?;
        let place = view.place();
        if !place.scope.contains(first) {
            return Ok(());
        }
        let (from, end) = range_rows(place.data.number(), first, &place.scope.end);
        let mut options = ReadOptions::default();
        options.set_snapshot(view.snapshot());
        options.set_iterate_upper_bound(end);
        options.fill_cache(false);
        let mut rows = view.database().db.raw_iterator_opt(options);
        rows.seek(from);
        let (mut passed, mut live, mut last) = (0, 0, Vec::new());
        for _ in 0..ROWS_MAX {
            let Some((key, row)) = rows.item() else { break };
            key[PREFIX_BYTES..].clone_into(&mut last);
            if let Some(stored) = Stored::open_at(row, view.applied().time)? {
                live += last.len() + stored.bytes.len();
            }
            passed += key.len() + row.len();
            if live >= bytes || passed >= BYTES_MAX {
                break;
            }
            rows.next();
        }
        rows.status()?;
        if passed > 0 {
            out.extend_from_slice(&(live as u32).to_le_bytes());
            out.extend_from_slice(&last);
        }
        Ok(())
    }
}

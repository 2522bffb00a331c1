//! How much a group really holds, a stretch of keys at a time. RocksDB's estimate also counts what is deleted, replaced or expired.

use rocksdb::ReadOptions;

use super::keys::{PREFIX_BYTES, Stored, range_rows};
use super::{Store, StoreError};

/// Of one stretch: some milliseconds of a read thread.
const ROWS_MAX: usize = 16 * 1024;
const BYTES_MAX: usize = 4 * 1024 * 1024;

impl Store {
    /// Passes the group's keys from `first` on, until they and their values have `bytes`. May read from the disk.
    ///
    /// Appends the bytes of those that have not expired, u32 little-endian, and the last key; nothing if there is no key.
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

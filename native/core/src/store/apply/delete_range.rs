//! The deleteRange command, which adds one deletion to the overlay for each key. It finds the
//! keys by merging RocksDB with the *overlay*, the in-memory writes that are not in RocksDB yet.
//!
//! Only a large deletion reaches RocksDB as a range tombstone, because many of those slow down
//! every read (facebook/rocksdb#3959). Reads wait until a deletion is written, and inserting a
//! point tombstone for each key takes much longer than finding the keys.
//! The `EmptyRanges` cache remembers deleted ranges, so that later scans skip their tombstones.

use std::cmp::Ordering;
use std::iter::Peekable;
use std::ops::Bound;

use rocksdb::{DBRawIterator, ReadOptions};

use super::cost::CostBudget;
use super::empty_ranges::EmptyRanges;
use super::outcome::{Executed, Outcome, Rejection};
use super::overlay::Overlay;
use super::staged_data::StagedData;
use crate::command::RangeDeletion;
use crate::store::db::database::Database;
use crate::store::db::keys::{PREFIX_BYTES, data_prefix};
use crate::store::db::value::StoredValue;
use crate::store::expiry::clock::ExpiryClock;
use crate::store::{StoreError, StoreLimits};

/// The result of a range scan.
pub(in crate::store) struct Listing {
    /// The live keys, in the order of the scan.
    pub keys: Vec<Vec<u8>>,
    /// True if the scan passed a row in RocksDB that has expired but is not deleted yet.
    skipped_expired_row: bool,
    /// True if the scan stopped because the command exceeded its cost budget.
    is_over_budget: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ScanMode {
    Ascending,
    Descending,
    /// Ascending, and charges for the values too. RocksDB reads them along with the keys, and
    /// unlike a deletion, a count can be repeated over the same rows.
    Counting,
}

/// Lists and deletes ranges of keys, and remembers which ranges are empty.
pub(in crate::store) struct RangeScanner<'a> {
    pub empty_ranges: &'a mut EmptyRanges,
    pub limits: &'a StoreLimits,
}

impl RangeScanner<'_> {
    pub fn delete_range(
        &mut self,
        data: &mut StagedData<'_>,
        first: &[u8],
        deletion: RangeDeletion<'_>,
        revision: u64,
    ) -> Executed {
        let RangeDeletion {
            end,
            limit,
            from_end,
        } = deletion;
        if limit == Some(0) || (!end.is_empty() && first >= end) {
            return Ok(Outcome::Deleted { key_count: 0 });
        }
        // The cost budget (`cost.rs`) limits the work of a log entry, including its range scans.
        if let Some(rejection) = data.budget.begin_range_scan() {
            return Err(rejection.into());
        }
        if limit.is_none() && !data.budget.allows_unlimited_deletion() {
            return Err(Rejection::RetryLater.into());
        }
        let listing = self.list_keys(data, first, end, limit, from_end)?;
        let listing = listing.ok_or(Rejection::OverLimit)?;
        for key in &listing.keys {
            data.overlay.delete(key, revision);
        }
        self.add_range_tombstone(data.overlay, first, end, &listing);
        self.record_empty_range(first, deletion, &listing.keys);
        let key_count = listing.keys.len();
        Ok(Outcome::Deleted { key_count })
    }

    /// Covers the deleted keys with a range tombstone, if there are many.
    ///
    /// SAFETY: a range tombstone does not change the state, so replicas may differ in using one.
    /// Claim:   RocksDB has the same rows after the write as it would have without the tombstone.
    /// Why:     the tombstone lies within the part of RocksDB that the scan visited. The scan skipped
    ///          no expired row, so every row there has a write in the overlay. The write batch
    ///          applies the overlay's puts after the tombstone.
    /// Assumes: the group's rows in RocksDB do not change until this overlay is written.
    /// Tested:  tests/store/model.rs; tests/store/range_tombstones.rs.
    fn add_range_tombstone(
        &self,
        overlay: &mut Overlay,
        first: &[u8],
        end: &[u8],
        listing: &Listing,
    ) {
        let [a, .., b] = &listing.keys[..] else {
            return;
        };
        let is_large = listing.keys.len() >= self.limits.range_tombstone_keys_min;
        if !is_large || listing.skipped_expired_row {
            return;
        }
        // The scan left out the cached empty ranges, which may contain expired rows.
        let empty_ranges = &self.empty_ranges;
        let (scan_first, scan_end) = empty_ranges.trim(first, end);
        let after_highest = [&a.max(b)[..], &[0]].concat();
        let first = scan_first.max(&a.min(b)[..]);
        let end = scan_end.min(&after_highest[..]);
        if first < end {
            overlay.add_range_tombstone(first, end);
        }
    }

    /// Adds the range to `EmptyRanges`, the cache of ranges that are known to have no keys. If the
    /// command stopped at its limit, only the part up to the last deleted key is added.
    fn record_empty_range(&mut self, first: &[u8], deletion: RangeDeletion<'_>, keys: &[Vec<u8>]) {
        let end = deletion.end;
        let empty_ranges = &mut self.empty_ranges;
        match keys.last() {
            Some(last) if deletion.limit == Some(keys.len()) => {
                if deletion.from_end {
                    empty_ranges.add(last, end);
                } else {
                    // Appending a zero byte gives the smallest key after `last`.
                    empty_ranges.add(first, &[&last[..], &[0]].concat());
                }
            }
            _ => empty_ranges.add(first, end),
        }
    }

    /// Returns up to `limit` live (neither deleted nor expired) keys in `[first, end)`. An empty
    /// `end` means unbounded. Returns `None` if they exceed the cost budget, or if there is no
    /// `limit` and there are more than `delete_range_keys_max` keys.
    pub fn list_keys(
        &self,
        data: &mut StagedData<'_>,
        first: &[u8],
        end: &[u8],
        limit: Option<usize>,
        from_end: bool,
    ) -> Result<Option<Listing>, StoreError> {
        let keys_max_without_limit = self.limits.delete_range_keys_max;
        let scan_limit = limit.unwrap_or(keys_max_without_limit + 1); // one extra key detects an overflow
        let mode = if from_end {
            ScanMode::Descending
        } else {
            ScanMode::Ascending
        };
        let found = self.scan(data, first, end, scan_limit, mode)?;
        let is_within_limit = limit.is_some() || found.keys.len() <= keys_max_without_limit;
        Ok((is_within_limit && !found.is_over_budget).then_some(found))
    }

    /// Counts the live keys in the non-empty range `[first, end)`, and stops once they exceed
    /// `count_max` or the cost budget. Returns the count, and whether the scan reached the end.
    ///
    /// Skipped tombstones and expired rows cannot be charged, because replicas skip different ones.
    /// Instead, the leader limits the range conditions per record (`Proposals.add`).
    pub fn count_keys(
        &self,
        data: &mut StagedData<'_>,
        first: &[u8],
        end: &[u8],
        count_max: u64,
    ) -> Result<(u64, bool), StoreError> {
        data.budget.charge_range_key(first); // the seek
        data.budget.check_call_limit()?;
        let found = self.scan(data, first, end, count_max as usize + 1, ScanMode::Counting)?;
        let count = found.keys.len() as u64;
        Ok((count, count <= count_max && !found.is_over_budget))
    }

    fn scan(
        &self,
        data: &mut StagedData<'_>,
        first: &[u8],
        end: &[u8],
        limit: usize,
        mode: ScanMode,
    ) -> Result<Listing, StoreError> {
        let from_end = mode == ScanMode::Descending;
        let database = data.stored.for_scan()?;
        // Skip the known-empty parts at both ends of the range. The resulting end is never empty.
        let range_to_scan = self.empty_ranges.trim(first, end);
        let stored = StoredKeyIterator::new(database, data.keyspace, range_to_scan, from_end);
        let bounds = (
            Bound::Included(first),
            if end.is_empty() {
                Bound::Unbounded
            } else {
                Bound::Excluded(end)
            },
        );
        let (overlay_keys, lookup) = data.overlay.keys_within(bounds);
        let mut merger = KeyMerger {
            lookup,
            stored,
            earlier_to_later: if from_end {
                Ordering::Greater
            } else {
                Ordering::Less
            },
            limit,
            charges_values: mode == ScanMode::Counting,
            first_write_of_record: data.first_write_of_record,
            clock: data.clock,
            budget: data.budget,
        };
        if from_end {
            merger.keys(overlay_keys.rev())
        } else {
            merger.keys(overlay_keys)
        }
    }
}

/// Merges the keys of the overlay with those in RocksDB.
struct KeyMerger<'m, 'o> {
    /// Finds a key's last write in the overlay.
    lookup: &'o Overlay,
    stored: StoredKeyIterator<'m>,
    /// How an earlier key of the scan compares with a later one: `Less` for an ascending scan, and
    /// `Greater` for a descending one.
    earlier_to_later: Ordering,
    limit: usize,
    charges_values: bool,
    /// The overlay numbers its writes in order. This is the position of the first write of the
    /// current record (Raft log entry).
    first_write_of_record: usize,
    /// The current time. Keys that have expired by then are skipped.
    clock: ExpiryClock,
    budget: &'m mut CostBudget,
}

impl<'o> KeyMerger<'_, 'o> {
    /// Returns the first `limit` live keys, or fewer if the command exceeds its cost budget.
    fn keys(
        &mut self,
        overlay_keys: impl Iterator<Item = &'o [u8]>,
    ) -> Result<Listing, StoreError> {
        let mut overlay_keys: Peekable<_> = overlay_keys.peekable();
        let (mut keys, mut skipped_expired_row) = (Vec::new(), false);
        let mut is_over_budget = false;
        while keys.len() < self.limit {
            // Compare the next key of each side. A side that has no more keys comes last.
            let overlay_first = self.earlier_to_later;
            let stored_first = overlay_first.reverse();
            let ordering = match (overlay_keys.peek(), self.stored.key()) {
                (None, None) => break,
                (Some(_), None) => overlay_first,
                (None, Some(_)) => stored_first,
                (Some(overlay_key), Some(stored_key)) => (*overlay_key).cmp(stored_key),
            };
            // If both sides have the same key, both advance.
            let advance_stored = ordering != overlay_first;
            let advance_overlay = ordering != stored_first;
            let found = if advance_overlay {
                let key = overlay_keys.next().expect("peeked");
                // A write in the overlay takes precedence over the row in RocksDB.
                let (position, is_live) = self.lookup.last_write_of(key, self.clock);
                // Charge for skipping a deleted key only if this record deleted it. All replicas
                // must charge the same, and on some of them older deletions have already left the
                // overlay.
                if !is_live && position >= self.first_write_of_record {
                    self.budget.charge_skipped_key(key);
                }
                let value = self
                    .lookup
                    .value_bytes(self.lookup.writes()[position].value);
                is_live.then_some(key).zip(value)
            } else {
                let entry = self.stored.live_entry(self.clock)?;
                skipped_expired_row |= entry.is_none();
                entry
            };
            if let Some((key, value)) = found {
                if self.charges_values {
                    self.budget.charge(value.len());
                }
                if !self.budget.charge_range_key(key) {
                    is_over_budget = true;
                    break;
                }
                // A long scan moves to the thread for expensive entries.
                self.budget.check_call_limit()?;
                keys.push(key.to_vec());
            }
            if advance_stored {
                self.stored.advance();
            }
        }
        self.stored.check_status()?;
        Ok(Listing {
            keys,
            skipped_expired_row,
            is_over_budget,
        })
    }
}

type KeyAndValue<'r> = (&'r [u8], &'r [u8]);

/// Iterates over a range of keys in RocksDB. It strips their prefix, which is the `keyspace` number
/// under which the group's data is stored.
struct StoredKeyIterator<'d> {
    /// `None` if the range is empty.
    iterator: Option<DBRawIterator<'d>>,
    from_end: bool,
}

impl<'d> StoredKeyIterator<'d> {
    fn new(
        database: &'d Database,
        keyspace: u32,
        (first, end): (&[u8], &[u8]),
        from_end: bool,
    ) -> StoredKeyIterator<'d> {
        let iterator = (first < end).then(|| {
            let mut options = ReadOptions::default();
            options.set_iterate_lower_bound([&data_prefix(keyspace)[..], first].concat());
            options.set_iterate_upper_bound([&data_prefix(keyspace)[..], end].concat());
            let mut iterator = database.db.raw_iterator_opt(options);
            if from_end {
                iterator.seek_to_last()
            } else {
                iterator.seek_to_first()
            }
            iterator
        });
        StoredKeyIterator { iterator, from_end }
    }

    fn key(&self) -> Option<&[u8]> {
        let key = self.iterator.as_ref()?.key()?;
        Some(&key[PREFIX_BYTES..])
    }

    /// Returns the current key and value, unless it has expired by `clock`.
    fn live_entry(&self, clock: ExpiryClock) -> Result<Option<KeyAndValue<'_>>, StoreError> {
        let Some(row) = self.iterator.as_ref().and_then(|rows| rows.value()) else {
            return Ok(None);
        };
        let value = StoredValue::parse_if_live(row, clock)?;
        Ok(self.key().zip(value.map(|value| value.bytes)))
    }

    fn advance(&mut self) {
        match &mut self.iterator {
            Some(iterator) if self.from_end => iterator.prev(),
            Some(iterator) => iterator.next(),
            None => {}
        }
    }

    /// Fails if the iterator stopped because of an error.
    fn check_status(&self) -> Result<(), StoreError> {
        match &self.iterator {
            Some(iterator) => Ok(iterator.status()?),
            None => Ok(()),
        }
    }
}

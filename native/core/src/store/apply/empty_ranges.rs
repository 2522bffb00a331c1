//! A cache of key ranges that are known to be empty, so that range scans do not read them again.
//!
//! RocksDB keeps a tombstone for each deleted key until a compaction drops it, and every scan has
//! to skip these tombstones. Without this cache, repeatedly popping the head of a queue or clearing
//! a prefix would get slower each time.
//!
//! SAFETY: skipping the cached ranges never hides a key from a range scan (`delete_range.rs`).
//! Claim:   the scan finds the same keys as it would without the cache.
//! Why:     the scan uses the cache only for the rows in RocksDB, and always reads the open
//!          apply batch in full. So it is enough that RocksDB has no live key in a cached range,
//!          other than keys that the open apply batch overwrites or deletes. This holds for a new
//!          range, whose keys were just deleted. Only writing an apply batch adds keys to RocksDB,
//!          and `on_apply_batch_closed` first shortens the ranges to exclude those keys.
//! Assumes: ranges are dropped if their deletions are reverted (`undo`), or if a Raft snapshot
//!          replaces the data. No scan runs between closing and writing a batch.
//! Tested:  tests/store/execute.rs, a_put_invalidates_the_empty_range_cache; tests/store/model.rs.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::overlay::{Overlay, Value};
use crate::command::limits::KEY_BYTES_MAX;
use crate::debug_invariant;

/// Sorts after every valid key.
const AFTER_ALL_KEYS: [u8; KEY_BYTES_MAX + 1] = [0xFF; KEY_BYTES_MAX + 1];
/// The cache is cleared when it reaches this size, because every put is checked against it.
const RANGES_MAX: usize = 256;

#[derive(Default)]
pub(in crate::store) struct EmptyRanges {
    /// Maps each range's first key to its exclusive end. Ranges neither overlap nor touch.
    ranges: BTreeMap<Vec<u8>, Vec<u8>>,
    /// True if the current `Store::execute` call has added a range.
    added_in_this_call: bool,
}

impl EmptyRanges {
    /// Called at the start of `Store::execute`, which executes several log entries and reverts them
    /// all if it fails.
    pub fn begin(&mut self) {
        self.added_in_this_call = false;
    }

    /// Called when the deletions of the current call are reverted. Clears the cache if the call
    /// added to it.
    pub fn undo(&mut self) {
        if self.added_in_this_call {
            self.ranges.clear();
        }
    }

    /// Records that all keys in `[first, end)` are deleted. An empty `end` is unbounded.
    pub fn add(&mut self, first: &[u8], end: &[u8]) {
        let (mut first, mut end) = (first.to_vec(), end_or_max(end).to_vec());
        if first >= end {
            return;
        }
        // Absorb all cached ranges that overlap or touch the new one.
        while let Some((from, to)) = self.last_range_starting_before(Bound::Included(&end[..])) {
            if *to < first {
                break;
            }
            let from = from.clone();
            end = end.max(self.ranges.remove(&from).expect("just found"));
            first = first.min(from);
        }
        if self.ranges.len() >= RANGES_MAX {
            self.ranges.clear();
        }
        self.ranges.insert(first, end);
        self.added_in_this_call = true;
    }

    /// Removes the parts known to be empty from both ends of `[first, end)`, and returns the
    /// remaining range. If nothing remains, the returned `first >= end`.
    pub fn trim<'r>(&'r self, first: &'r [u8], end: &'r [u8]) -> (&'r [u8], &'r [u8]) {
        let (mut first, mut end) = (first, end_or_max(end));
        if let Some((_, to)) = self.last_range_starting_before(Bound::Included(first)) {
            first = first.max(to);
        }
        if let Some((from, to)) = self.last_range_starting_before(Bound::Excluded(end))
            && &to[..] >= end
        {
            end = end.min(from);
        }
        (first, end)
    }

    /// Called when the apply batch closes, with its writes in `overlay`. If their net effect is to
    /// put keys into a cached range, shortens that range to end at the lowest such key.
    pub fn on_apply_batch_closed(&mut self, overlay: &mut Overlay) {
        for position in 0..overlay.writes().len() {
            if self.ranges.is_empty() {
                return;
            }
            let write = overlay.writes()[position];
            let is_deletion = matches!(write.value, Value::Absent);
            if is_deletion {
                continue;
            }
            let key = overlay.key(&write);
            let Some((from, to)) = self.last_range_starting_before(Bound::Included(key)) else {
                continue;
            };
            if key >= &to[..] {
                continue;
            }
            let (from, key) = (from.clone(), key.to_vec());
            if overlay.find(&key) != Some(position) {
                continue; // superseded by a later write to the same key
            }
            if from == key {
                self.ranges.remove(&from);
            } else {
                self.ranges.insert(from, key);
            }
        }
        debug_invariant!(
            !self.hides_a_put(overlay),
            "a range that is cached as empty must not contain a written key"
        );
    }

    fn hides_a_put(&self, overlay: &mut Overlay) -> bool {
        (0..overlay.writes().len()).any(|position| {
            let write = overlay.writes()[position];
            let key = overlay.key(&write).to_vec();
            let range = self.last_range_starting_before(Bound::Included(&key[..]));
            range.is_some_and(|(_, to)| key < *to)
                && !matches!(write.value, Value::Absent)
                && overlay.find(&key) == Some(position)
        })
    }

    /// Of the ranges whose first key is below `key` (or equal, if it is `Included`), returns the
    /// last.
    fn last_range_starting_before(&self, key: Bound<&[u8]>) -> Option<(&Vec<u8>, &Vec<u8>)> {
        self.ranges
            .range::<[u8], _>((Bound::Unbounded, key))
            .next_back()
    }
}

fn end_or_max(end: &[u8]) -> &[u8] {
    if end.is_empty() { &AFTER_ALL_KEYS } else { end }
}

#[cfg(test)]
mod tests {
    use super::{EmptyRanges, Overlay};

    #[test]
    fn adjacent_ranges_merge_and_trim_shortens_both_ends() {
        let mut empty_ranges = EmptyRanges::default();
        for (first, end) in [("b", "c"), ("e", "f"), ("c", "d"), ("x", "")] {
            empty_ranges.add(first.as_bytes(), end.as_bytes());
        }
        let trim = |first: &str, end: &str| {
            let (first, end) = empty_ranges.trim(first.as_bytes(), end.as_bytes());
            let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
            (first < end).then(|| (text(first), text(end)))
        };
        // The cached ranges are now [b, d), [e, f) and everything from x on.
        let some = |first: &str, end: &str| Some((first.to_string(), end.to_string()));
        assert_eq!(trim("b", "d"), None);
        assert_eq!(trim("bb", "cc"), None);
        assert_eq!(trim("y", ""), None);
        assert_eq!(trim("a", "cc"), some("a", "b"));
        assert_eq!(trim("b", "ee"), some("d", "e"));
        assert_eq!(trim("d", "e"), some("d", "e"));
        assert_eq!(trim("a", "g"), some("a", "g"));
        assert_eq!(trim("f", ""), some("f", "x"));
        empty_ranges.add(b"a", b"xx");
        let (first, end) = empty_ranges.trim(b"a", b"");
        assert!(first >= end && empty_ranges.ranges.len() == 1);
    }

    #[test]
    fn closing_the_apply_batch_truncates_a_range_at_its_first_live_key() {
        let mut empty_ranges = EmptyRanges::default();
        empty_ranges.add(b"a", b"z");
        let mut overlay = Overlay::default();
        // The numbers are revisions.
        overlay.put(b"b", 1, b"");
        overlay.put(b"m", 2, b"");
        overlay.put(b"k", 3, b"");
        overlay.delete(b"b", 4);
        empty_ranges.on_apply_batch_closed(&mut overlay);
        assert_eq!(empty_ranges.trim(b"a", b"z"), (&b"k"[..], &b"z"[..]));
        overlay.put(b"a", 5, b"");
        empty_ranges.on_apply_batch_closed(&mut overlay);
        assert!(empty_ranges.ranges.is_empty());
    }
}

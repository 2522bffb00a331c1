//! Which ranges hold nothing, so that nobody walks them again.
//!
//! A deleted key stays in RocksDB until a compaction drops it, and every walk passes it. A queue whose first job is taken over
//! and over, or a prefix that is cleared each second, would pass more of them each time.
//!
//! SAFETY: a deletion skips what is known to be empty.
//! Claim:   it finds the keys that it would find without this.
//! Why:     whatever RocksDB holds in a noted range has expired, or has a write in the open burst, where every deletion looks. That is true when
//!          the range is noted, as its keys have just been deleted, and stays true until the burst is written. Then the range
//!          holds what the burst left there: it is cut in front of the first such key.
//! Rests:   the deletions of a call that fails are undone, so `undo` forgets what that call noted. While a closed burst is not
//!          written, no range is walked (`Busy`). A group whose state is replaced gets a new front.
//! Checked: tests/store/evaluate.rs, ranges_that_are_known_to_be_empty; tests/store/model.rs.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::overlay::{Overlay, Value};
use crate::command::limits::KEY_BYTES_MAX;

/// Behind every key.
const END: [u8; KEY_BYTES_MAX + 1] = [0xFF; KEY_BYTES_MAX + 1];
/// Beyond this they are all forgotten: each costs a comparison or two for every put.
const RANGES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Emptied {
    /// By their first key, the key behind the last. They neither overlap nor touch.
    ranges: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The call that is under way has noted some.
    has_new: bool,
}

impl Emptied {
    /// A call of evaluate begins.
    pub(super) fn begin(&mut self) {
        self.has_new = false;
    }

    /// What the call has deleted is there again.
    pub(super) fn undo(&mut self) {
        if self.has_new {
            self.ranges.clear();
        }
    }

    /// Every key from `first` on that is less than `end` is deleted. An empty `end` is behind every key.
    pub(super) fn note(&mut self, first: &[u8], end: &[u8]) {
        let (mut first, mut end) = (first.to_vec(), bound(end).to_vec());
        if first >= end {
            return;
        }
        while let Some((from, to)) = self.last_before(Bound::Included(&end[..])) {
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
        self.has_new = true;
    }

    /// The part of a range that may hold something in RocksDB, cut at both ends: first key and the key behind the last.
    pub(super) fn rest<'r>(&'r self, first: &'r [u8], end: &'r [u8]) -> (&'r [u8], &'r [u8]) {
        let (mut first, mut end) = (first, bound(end));
        if let Some((_, to)) = self.last_before(Bound::Included(first)) {
            first = first.max(to);
        }
        if let Some((from, to)) = self.last_before(Bound::Excluded(end))
            && &to[..] >= end
        {
            end = end.min(from);
        }
        (first, end)
    }

    /// The burst is closed: its keys are there from now on.
    pub(super) fn close(&mut self, overlay: &mut Overlay) {
        for at in 0..overlay.writes().len() {
            if self.ranges.is_empty() {
                return;
            }
            let write = overlay.writes()[at];
            if matches!(write.value, Value::Absent) {
                continue;
            }
            let key = overlay.key(&write);
            let Some((from, to)) = self.last_before(Bound::Included(key)) else {
                continue;
            };
            if key >= &to[..] {
                continue;
            }
            let (from, key) = (from.clone(), key.to_vec());
            if overlay.find(&key) != Some(at) {
                continue; // a later write counts
            }
            if from == key {
                self.ranges.remove(&from);
            } else {
                self.ranges.insert(from, key);
            }
        }
    }

    fn last_before(&self, key: Bound<&[u8]>) -> Option<(&Vec<u8>, &Vec<u8>)> {
        self.ranges
            .range::<[u8], _>((Bound::Unbounded, key))
            .next_back()
    }
}

fn bound(end: &[u8]) -> &[u8] {
    if end.is_empty() { &END } else { end }
}

#[cfg(test)]
mod tests {
    use super::{Emptied, Overlay};

    #[test]
    fn ranges_that_meet_are_one_and_both_ends_are_cut() {
        let mut emptied = Emptied::default();
        for (first, end) in [("b", "c"), ("e", "f"), ("c", "d"), ("x", "")] {
            emptied.note(first.as_bytes(), end.as_bytes());
        }
        let rest = |first: &str, end: &str| {
            let (first, end) = emptied.rest(first.as_bytes(), end.as_bytes());
            let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
            (first < end).then(|| (text(first), text(end)))
        };
        let some = |first: &str, end: &str| Some((first.to_string(), end.to_string()));
        assert_eq!(rest("b", "d"), None);
        assert_eq!(rest("bb", "cc"), None);
        assert_eq!(rest("y", ""), None);
        assert_eq!(rest("a", "cc"), some("a", "b"));
        assert_eq!(rest("b", "ee"), some("d", "e"));
        assert_eq!(rest("d", "e"), some("d", "e"));
        assert_eq!(rest("a", "g"), some("a", "g"));
        assert_eq!(rest("f", ""), some("f", "x"));
        emptied.note(b"a", b"xx");
        let (first, end) = emptied.rest(b"a", b"");
        assert!(first >= end && emptied.ranges.len() == 1);
    }

    #[test]
    fn a_range_ends_before_what_the_burst_left_in_it() {
        let mut emptied = Emptied::default();
        emptied.note(b"a", b"z");
        let mut overlay = Overlay::default();
        overlay.put(b"b", 1, b"");
        overlay.put(b"m", 2, b"");
        overlay.put(b"k", 3, b"");
        overlay.delete(b"b", 4);
        emptied.close(&mut overlay);
        assert_eq!(emptied.rest(b"a", b"z"), (&b"k"[..], &b"z"[..]));
        overlay.put(b"a", 5, b"");
        emptied.close(&mut overlay);
        assert!(emptied.ranges.is_empty());
    }
}

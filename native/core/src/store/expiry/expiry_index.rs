//! An in-memory index of which parts of a Raft group's key range have keys that expire soon.
//!
//! Each key with a TTL has a *timer row* in RocksDB, with the time at which it is due. Timer rows
//! are stored in key order rather than time order, so a shard split divides them without copying.
//! This index partitions the key range into *spans*, and holds a lower bound on the due times in
//! each span. A search for expired keys (`expiry_search.rs`) *checks out* a span that is due, scans
//! it, and *checks it in* again with the exact due times that it found.
//!
//! New timers collect in memory, in the *open apply batch*, which is then *closed* and written to
//! RocksDB.
//!
//! The index only guides the search and is not replicated state, so it may differ between replicas.
//! After a restart, all timers form one span that is due immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::store::apply::overlay::{Overlay, Write};
use crate::store::db::keys::NEVER;

pub(in crate::store) type Key = Arc<[u8]>;

/// The keys in `[first, end)`, and a lower bound on their due times. An empty `end` is unbounded.
pub(in crate::store) struct TimerSpan {
    pub(in crate::store) first: Key,
    pub(in crate::store) end: Key,
    pub(in crate::store) due: u64,
}

pub(in crate::store) struct ExpiryIndex {
    /// Maps each span's first key to its due time. A span ends where the next one begins.
    spans: BTreeMap<Key, u64>,
    by_due_time: BTreeSet<(u64, Key)>,
    /// The earliest due time among the timers in the open apply batch.
    open_batch_due: u64,
    /// The earliest due time among the timers in the closed apply batch, which is being written.
    closed_batch_due: u64,
    /// The earliest due time among the spans that are checked out.
    checked_out_due: u64,
    /// The number of timers set since the last search (index 0), and between the last two searches
    /// (index 1).
    recent_timer_counts: [usize; 2],
}

impl ExpiryIndex {
    pub(in crate::store) fn new(has_timers: bool) -> ExpiryIndex {
        let mut index = ExpiryIndex {
            spans: BTreeMap::new(),
            by_due_time: BTreeSet::new(),
            open_batch_due: NEVER,
            closed_batch_due: NEVER,
            checked_out_due: NEVER,
            recent_timer_counts: [0; 2],
        };
        if has_timers {
            index.lower_due_time(&[], 0);
        }
        index
    }

    /// Returns a log time (the replicated clock) before which no timer is due.
    pub(in crate::store) fn earliest_due(&self) -> u64 {
        let stored = self.by_due_time.first().map_or(NEVER, |(due, _)| *due);
        stored
            .min(self.open_batch_due)
            .min(self.closed_batch_due)
            .min(self.checked_out_due)
    }

    /// Accounts for timers that were just set in the open apply batch. Timers reuse the `Write`
    /// type, with the due time in the `revision` field. A deleted timer has the due time `NEVER`.
    pub(in crate::store) fn on_executed(&mut self, timers: &[Write]) {
        self.open_batch_due = timers
            .iter()
            .fold(self.open_batch_due, |due, timer| due.min(timer.revision));
    }

    pub(in crate::store) fn on_apply_batch_closed(&mut self) {
        self.closed_batch_due = std::mem::replace(&mut self.open_batch_due, NEVER);
    }

    /// Adds the timers of the closed apply batch, which are now readable in RocksDB. Returns
    /// `earliest_due()`.
    pub(in crate::store) fn on_apply_batch_written(&mut self, timers: &Overlay) -> u64 {
        for timer in timers.writes() {
            self.lower_due_time(timers.key(timer), timer.revision);
            self.recent_timer_counts[0] += usize::from(timer.revision != NEVER);
        }
        self.closed_batch_due = NEVER;
        self.earliest_due()
    }

    /// Marks the spans from `first` on as due, because a split moved their timers to another group.
    /// The next search finds these spans empty and drops them.
    pub(in crate::store) fn on_split(&mut self, first: &[u8]) {
        let later_spans = self.spans.keys().filter(|key| &key[..] > first).cloned();
        for key in later_spans.chain([first.into()]).collect::<Vec<Key>>() {
            self.lower_due_time(&key, 0);
        }
    }

    /// Called at the start of a search. Estimates how many timers are set per interval between
    /// searches. Takes the smaller count of the last two intervals, to ignore a single burst.
    pub(in crate::store) fn take_arrival_rate(&mut self) -> usize {
        let [last, previous] = self.recent_timer_counts;
        self.recent_timer_counts = [0, last];
        last.min(previous)
    }

    /// Checks out a span that may contain a timer due by `time`. The span's due time in the index
    /// is reset, so that until `check_in` it reflects only timers written during the scan.
    pub(in crate::store) fn check_out(&mut self, time: u64) -> Option<TimerSpan> {
        let (due, first) = self
            .by_due_time
            .first()
            .filter(|(due, _)| *due <= time)?
            .clone();
        self.set_span(first.clone(), NEVER);
        self.checked_out_due = self.checked_out_due.min(due);
        let mut later_spans = self
            .spans
            .range::<[u8], _>((Bound::Excluded(&*first), Bound::Unbounded));
        let end = later_spans
            .next()
            .map(|(end, _)| end.clone())
            .unwrap_or_default();
        Some(TimerSpan { first, end, due })
    }

    /// Replaces the checked-out span that starts at `first` with `new_spans`, each a first key and
    /// a due time. Pass `NEVER` as `due_if_merged` in that case. To merge the span into its
    /// predecessor instead, pass no new spans, and the span's due time as `due_if_merged`.
    pub(in crate::store) fn check_in(
        &mut self,
        first: &Key,
        due_if_merged: u64,
        new_spans: Vec<(Key, u64)>,
    ) {
        let due_added_during_scan = self.spans.remove(first).unwrap_or(NEVER);
        self.by_due_time
            .remove(&(due_added_during_scan, first.clone()));
        for (key, due) in new_spans {
            self.set_span(key, due.min(due_added_during_scan));
        }
        // Without new spans, `first` now lies in the preceding span, which takes over the due time.
        self.lower_due_time(first, due_if_merged.min(due_added_during_scan));
        // Other spans may still be checked out. But the search holds the index's mutex until it has
        // checked in all of them, so no reader sees this early reset.
        self.checked_out_due = NEVER;
    }

    /// Ensures that the span which contains `key` is due no later than `due`.
    fn lower_due_time(&mut self, key: &[u8], due: u64) {
        let mut earlier_spans = self
            .spans
            .range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        let span = earlier_spans.next_back();
        if due < span.map_or(NEVER, |(_, span_due)| *span_due) {
            self.set_span(
                span.map(|(first, _)| first.clone()).unwrap_or_default(),
                due,
            );
        }
    }

    fn set_span(&mut self, first: Key, due: u64) {
        if let Some(old_due) = self.spans.insert(first.clone(), due) {
            self.by_due_time.remove(&(old_due, first.clone()));
        }
        self.by_due_time.insert((due, first));
    }
}

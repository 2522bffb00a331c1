//! An in-memory index of which parts of a Raft group's key range have keys that expire soon.
//!
//! Timer rows are stored in key order rather than time order, so a shard split divides them without
//! copying. This index partitions the key range into *spans*, and holds a lower bound on the due
//! times in each span. A search for expired keys (`expiry_search.rs`) *checks out* a span that is
//! due, scans it, and *checks it in* again with the exact due times that it found.
//!
//! A *sweep* is a series of searches that visits the due spans once, in key order. Its searches
//! find different keys, so none has to wait until the previous deletions are written.
//!
//! SAFETY: a sweep loses no timer.
//! Claim:   a key whose deletion was found but never committed is found again.
//! Why:     a sweep only orders the spans. A span stays due until a scan finds no due timer in it.
//! Tested:  tests/store/expiry.rs, the_next_sweep_finds_keys_whose_deletion_was_lost.
//!
//! The index only guides the search and is not replicated state, so it may differ between replicas.
//! After a restart, all timers form one span that is due immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::timer::{NEVER, Timer};
use crate::store::apply::overlay::Overlay;

/// A due time that is always in the past.
const DUE_IMMEDIATELY: u64 = 0;
/// The most spans with which a sweep starts. They are sorted while the index is locked.
const SWEEP_SPANS_MAX: usize = 1024;

pub(in crate::store) type Key = Arc<[u8]>;

/// The keys in `[first, end)`, and a lower bound on their due times. An empty `end` is unbounded.
pub(in crate::store) struct TimerSpan {
    pub first: Key,
    pub end: Key,
    pub due: u64,
}

/// What becomes of a checked-out span after it was scanned.
pub(in crate::store) enum SpanUpdate {
    /// These spans, each a first key and a due time, take its place. The first one starts where the
    /// old span did.
    Replace(Vec<(Key, u64)>),
    /// It joins the preceding span, which must then be due no later than `due`.
    MergeIntoPredecessor { due: u64 },
}

pub(in crate::store) struct ExpiryIndex {
    /// Maps each span's first key to its due time. A span ends where the next one begins.
    spans: BTreeMap<Key, u64>,
    by_due_time: BTreeSet<(u64, Key)>,
    /// The first keys of the spans that the current sweep has yet to visit.
    sweep: Option<BTreeSet<Key>>,
    /// The earliest due time among the timers in the open apply batch.
    open_batch_due: u64,
    /// The earliest due time among the timers in the closed apply batch, which is being written.
    closed_batch_due: u64,
    /// The earliest due time among the spans that are checked out.
    checked_out_due: u64,
    /// The number of timers set since the last search.
    new_timer_count: usize,
    /// The number of timers set between the last two searches.
    previous_timer_count: usize,
}

impl ExpiryIndex {
    pub fn new(has_timers: bool) -> ExpiryIndex {
        let mut index = ExpiryIndex {
            spans: BTreeMap::new(),
            by_due_time: BTreeSet::new(),
            sweep: None,
            open_batch_due: NEVER,
            closed_batch_due: NEVER,
            checked_out_due: NEVER,
            new_timer_count: 0,
            previous_timer_count: 0,
        };
        if has_timers {
            index.lower_due_time(&[], DUE_IMMEDIATELY);
        }
        index
    }

    /// Returns a TTL time before which no timer is due.
    pub fn earliest_due(&self) -> u64 {
        let stored = self.by_due_time.first().map_or(NEVER, |(due, _)| *due);
        stored
            .min(self.open_batch_due)
            .min(self.closed_batch_due)
            .min(self.checked_out_due)
    }

    /// Accounts for the timers from position `start` on, which were just set in the open apply
    /// batch.
    pub fn on_executed(&mut self, timers: &Overlay, start: usize) {
        for (_, due) in due_times(timers, start) {
            self.open_batch_due = self.open_batch_due.min(due);
            self.new_timer_count += 1;
        }
    }

    /// Returns `earliest_due()`.
    pub fn on_apply_batch_closed(&mut self) -> u64 {
        self.closed_batch_due = std::mem::replace(&mut self.open_batch_due, NEVER);
        self.earliest_due()
    }

    /// Adds the timers of the closed apply batch, which are now readable in RocksDB. Returns
    /// `earliest_due()`.
    pub fn on_apply_batch_written(&mut self, timers: &Overlay) -> u64 {
        for (key, due) in due_times(timers, 0) {
            self.lower_due_time(key, due);
        }
        self.closed_batch_due = NEVER;
        self.earliest_due()
    }

    /// Marks the spans from `first` on as due, because a split moved their timers to another group.
    /// The next search finds these spans empty and drops them.
    pub fn on_split(&mut self, first: &[u8]) {
        let later_spans = self.spans.keys().filter(|key| &key[..] > first).cloned();
        for key in later_spans.chain([first.into()]).collect::<Vec<Key>>() {
            self.lower_due_time(&key, DUE_IMMEDIATELY);
        }
    }

    /// Called at the start of a search. Estimates how many timers are set per interval between
    /// searches. Takes the smaller count of the last two intervals, to ignore a single burst.
    pub fn take_arrival_rate(&mut self) -> usize {
        let last = std::mem::take(&mut self.new_timer_count);
        let previous = std::mem::replace(&mut self.previous_timer_count, last);
        last.min(previous)
    }

    /// Starts a sweep of the spans that are due by `time`, unless one is in progress.
    pub fn start_sweep(&mut self, time: u64) {
        self.sweep.get_or_insert_with(|| {
            let due_spans = self.by_due_time.iter().take_while(|(due, _)| *due <= time);
            due_spans
                .take(SWEEP_SPANS_MAX)
                .map(|(_, first)| first.clone())
                .collect()
        });
    }

    /// Adds the span that starts at `first` to the sweep.
    pub fn extend_sweep(&mut self, first: Key) {
        self.sweep.get_or_insert_default().insert(first);
    }

    pub fn end_sweep_if_complete(&mut self) {
        self.sweep.take_if(|spans| spans.is_empty());
    }

    /// Checks out the next span of the sweep. The span's due time in the index is reset, so that
    /// until `check_in` it reflects only timers written during the scan.
    pub fn check_out(&mut self) -> Option<TimerSpan> {
        let first = self.sweep.as_mut()?.pop_first()?;
        let due = *self.spans.get(&first)?;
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

    /// Returns the checked-out span that starts at `first` to the index.
    pub fn check_in(&mut self, first: &Key, update: SpanUpdate) {
        let due_added_during_scan = self.spans.remove(first).unwrap_or(NEVER);
        self.by_due_time
            .remove(&(due_added_during_scan, first.clone()));
        match update {
            SpanUpdate::Replace(new_spans) => {
                for (key, due) in new_spans {
                    self.set_span(key, due.min(due_added_during_scan));
                }
            }
            // The span was removed above, so `first` now lies in the preceding span.
            SpanUpdate::MergeIntoPredecessor { due } => {
                self.lower_due_time(first, due.min(due_added_during_scan));
            }
        }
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

/// Returns the key and the due time of each timer that is set from position `start` on.
fn due_times(timers: &Overlay, start: usize) -> impl Iterator<Item = (&[u8], u64)> {
    timers.writes()[start..].iter().filter_map(|write| {
        let timer = Timer::parse(timers.value_bytes(write.value)?).ok()?;
        Some((timers.key(write), timer.due))
    })
}

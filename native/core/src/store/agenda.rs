//! An in-memory index of where a group's next keys expire.
//!
//! Timer rows are stored in key order, so a split divides them without copying. This index
//! partitions the key range into spans, and holds a lower bound on the due times in each span. It
//! only guides the search for expired keys and affects no result, so it may differ between
//! replicas. After a restart, all timers form one span that is due immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::keys::NEVER;
use super::overlay::{Overlay, Write};

pub(super) type Key = Arc<[u8]>;

/// The keys in `[first, end)`, and a lower bound on their due times. An empty `end` is unbounded.
pub(super) struct Stretch {
    pub(super) first: Key,
    pub(super) end: Key,
    pub(super) due: u64,
}

pub(super) struct Agenda {
    /// Maps each span's first key to its due time. A span ends where the next one begins.
    stretches: BTreeMap<Key, u64>,
    by_time: BTreeSet<(u64, Key)>,
    /// The earliest due time in the open apply batch. The next two fields hold the same for the
    /// closed apply batch and for the spans that are checked out.
    open: u64,
    closed: u64,
    taken: u64,
    /// The number of timers set since the last search, and in the interval before that search.
    set_lately: [usize; 2],
}

impl Agenda {
    pub(super) fn new(has_timers: bool) -> Agenda {
        let mut agenda = Agenda {
            stretches: BTreeMap::new(),
            by_time: BTreeSet::new(),
            open: NEVER,
            closed: NEVER,
            taken: NEVER,
            set_lately: [0; 2],
        };
        if has_timers {
            agenda.note(&[], 0);
        }
        agenda
    }

    /// Returns a log time before which no timer is due.
    pub(super) fn due_at(&self) -> u64 {
        let stored = self.by_time.first().map_or(NEVER, |(due, _)| *due);
        stored.min(self.open).min(self.closed).min(self.taken)
    }

    /// Accounts for timers that were just set in the open apply batch.
    pub(super) fn evaluated(&mut self, timers: &[Write]) {
        self.open = timers
            .iter()
            .fold(self.open, |due, timer| due.min(timer.revision));
    }

    pub(super) fn closed(&mut self) {
        self.closed = std::mem::replace(&mut self.open, NEVER);
    }

    /// Adds the timers of the closed apply batch, which are now readable in RocksDB. Returns
    /// `earliest_due()`.
    pub(super) fn written(&mut self, timers: &Overlay) -> u64 {
        for timer in timers.writes() {
            self.note(timers.key(timer), timer.revision);
            self.set_lately[0] += usize::from(timer.revision != NEVER);
        }
        self.closed = NEVER;
        self.due_at()
    }

    /// Marks the spans from `first` on as due, because a split moved their timers to another group.
    /// The next search finds these spans empty and drops them.
    pub(super) fn parted(&mut self, first: &[u8]) {
        let behind = self
            .stretches
            .keys()
            .filter(|key| &key[..] > first)
            .cloned();
        for key in behind.chain([first.into()]).collect::<Vec<Key>>() {
            self.note(&key, 0);
        }
    }

    /// Called at the start of a search. Returns the sustained number of new timers per search: the
    /// smaller count of the last two intervals.
    pub(super) fn take_inflow(&mut self) -> usize {
        let [last, before] = self.set_lately;
        self.set_lately = [0, last];
        last.min(before)
    }

    /// Checks out a span that may contain a timer due by `time`. Until `check_in`, the span's entry
    /// tracks only newly written timers.
    pub(super) fn take(&mut self, time: u64) -> Option<Stretch> {
        let (due, first) = self
            .by_time
            .first()
            .filter(|(due, _)| *due <= time)?
            .clone();
        self.set(first.clone(), NEVER);
        self.taken = self.taken.min(due);
        let mut behind = self
            .stretches
            .range::<[u8], _>((Bound::Excluded(&*first), Bound::Unbounded));
        let end = behind
            .next()
            .map(|(end, _)| end.clone())
            .unwrap_or_default();
        Some(Stretch { first, end, due })
    }

    /// Replaces a checked-out span with the result of scanning it. `new_spans` subdivide the span.
    /// If the span is small, `new_spans` is empty and the span is merged into its predecessor, with
    /// the due time `merged_due`.
    pub(super) fn give_back(&mut self, first: &Key, front: u64, others: Vec<(Key, u64)>) {
        let meanwhile = self.stretches.remove(first).unwrap_or(NEVER);
        self.by_time.remove(&(meanwhile, first.clone()));
        for (key, due) in others {
            self.set(key, due.min(meanwhile));
        }
        self.note(first, front.min(meanwhile));
        self.taken = NEVER;
    }

    fn note(&mut self, key: &[u8], due: u64) {
        let mut before = self
            .stretches
            .range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        let stretch = before.next_back();
        if due < stretch.map_or(NEVER, |(_, known)| *known) {
            self.set(
                stretch.map(|(first, _)| first.clone()).unwrap_or_default(),
                due,
            );
        }
    }

    fn set(&mut self, first: Key, due: u64) {
        if let Some(before) = self.stretches.insert(first.clone(), due) {
            self.by_time.remove(&(before, first.clone()));
        }
        self.by_time.insert((due, first));
    }
}

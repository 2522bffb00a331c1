//! Where in a group timers fall due next.
//!
//! Timers are stored by key, so that a split parts them without a copy. Memory knows only stretches of them, and a time before which
//! none of a stretch is due. It decides nothing: replicas differ in it, and after a start all timers are one stretch that is due.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::keys::NEVER;
use super::overlay::{Overlay, Write};

pub(super) type Key = Arc<[u8]>;

/// Keys from `first` on that are less than `end`; empty: to the last of all.
pub(super) struct Stretch {
    pub(super) first: Key,
    pub(super) end: Key,
    pub(super) due: u64,
}

pub(super) struct Agenda {
    /// By first key. Each reaches to the next.
    stretches: BTreeMap<Key, u64>,
    by_time: BTreeSet<(u64, Key)>,
    /// The first timer of the open burst, of the closed one, and of the stretches that are taken.
    open: u64,
    closed: u64,
    taken: u64,
    /// Timers that were set since the last search, and between the two before.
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

    /// No timer is due before this log time.
    pub(super) fn due_at(&self) -> u64 {
        let stored = self.by_time.first().map_or(NEVER, |(due, _)| *due);
        stored.min(self.open).min(self.closed).min(self.taken)
    }

    /// The open burst has set these timers.
    pub(super) fn evaluated(&mut self, timers: &[Write]) {
        self.open = timers
            .iter()
            .fold(self.open, |due, timer| due.min(timer.revision));
    }

    pub(super) fn closed(&mut self) {
        self.closed = std::mem::replace(&mut self.open, NEVER);
    }

    /// The timers of the closed burst can be read. Returns `due_at`.
    pub(super) fn written(&mut self, timers: &Overlay) -> u64 {
        for timer in timers.writes() {
            self.note(timers.key(timer), timer.revision);
            self.set_lately[0] += usize::from(timer.revision != NEVER);
        }
        self.closed = NEVER;
        self.due_at()
    }

    /// The keys from `first` on have gone to another group, with their timers: their stretches are to be looked at once more.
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

    /// A search begins. Returns how many timers keep coming from one to the next.
    pub(super) fn take_inflow(&mut self) -> usize {
        let [last, before] = self.set_lately;
        self.set_lately = [0, last];
        last.min(before)
    }

    /// A stretch that may have a timer which is due by `time`. Until it is given back, it counts only timers that are written meanwhile.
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

    /// What was found in a stretch: when its front is due, which joins the stretch before it, and stretches that follow.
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

//! The execution state of each group. Every group has its own lock, so groups do not block each
//! other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;

use super::agenda::Agenda;
use super::database::Database;
use super::emptied::Emptied;
use super::history::History;
use super::open_burst::OpenBurst;
use super::overlay::Overlay;
use super::place::Place;
use super::sessions::SessionTable;
use super::{Applied, StoreError};

/// A group's sessions and its open apply batch.
pub(super) struct Front {
    /// The descriptor as of the last closed apply batch. `sessions` reflects the same point.
    pub(super) place: Arc<Place>,
    pub(super) sessions: SessionTable,
    pub(super) open: OpenBurst,
    /// The index of the last record in a closed apply batch.
    pub(super) closed: u64,
}

impl Front {
    /// Creates the state of a group that has no sessions.
    pub(super) fn new(place: Arc<Place>, applied: Applied, history: History) -> Front {
        Front::with(place, applied, history, SessionTable::default())
    }

    /// Loads the state and the expiry index of a group from RocksDB.
    pub(super) fn load(
        database: &Database,
        place: Arc<Place>,
        applied: Applied,
    ) -> Result<(Front, Agenda), StoreError> {
        let sessions = SessionTable::load(database, place.home.number())?;
        let history = History::load(database, place.home.number())?;
        let [.., (from, end)] = place.rows();
        let agenda = Agenda::new(database.has_rows(&from, &end)?);
        Ok((Front::with(place, applied, history, sessions), agenda))
    }

    fn with(
        place: Arc<Place>,
        applied: Applied,
        history: History,
        sessions: SessionTable,
    ) -> Front {
        Front {
            open: OpenBurst::new(
                applied,
                &sessions,
                Overlay::default(),
                Emptied::default(),
                history,
                place.loans.clone(),
            ),
            place,
            closed: applied.index,
            sessions,
        }
    }
}

#[derive(Default)]
pub(super) struct Fronts {
    /// Held briefly. The only lock that may be acquired while holding it is `Store::published`.
    groups: Mutex<FxHashMap<u32, Arc<Slot>>>,
    /// The total size of all open apply batches.
    open_bytes: AtomicUsize,
}

/// The locks and state of one group. A caller that replaces or removes a group must prevent its
/// concurrent execution; the storage engine uses `ApplyQueue::exclude`.
pub(super) struct Slot {
    front: Mutex<Front>,
    /// Held briefly, and acquired after all other locks.
    pub(super) agenda: Mutex<Agenda>,
    /// Held during a search for expired keys, which checks spans out of the expiry index.
    pub(super) search: Mutex<()>,
    /// The last reported size of the group's open apply batch.
    open_bytes: AtomicUsize,
}

impl Slot {
    pub(super) fn lock(&self) -> MutexGuard<'_, Front> {
        self.front.lock()
    }
}

impl Fronts {
    pub(super) fn find(&self, group: u32) -> Option<Arc<Slot>> {
        self.groups.lock().get(&group).cloned()
    }

    pub(super) fn find_or_begin(&self, group: u32, begin: impl FnOnce() -> Front) -> Arc<Slot> {
        let mut groups = self.groups.lock();
        let slot = groups
            .entry(group)
            .or_insert_with(|| slot_of(begin(), Agenda::new(false)));
        slot.clone()
    }

    pub(super) fn insert(&self, group: u32, (front, agenda): (Front, Agenda)) {
        let replaced = self.groups.lock().insert(group, slot_of(front, agenda));
        self.forget(replaced);
    }

    pub(super) fn remove(&self, group: u32) {
        let removed = self.groups.lock().remove(&group);
        self.forget(removed);
    }

    fn forget(&self, slot: Option<Arc<Slot>>) {
        if let Some(slot) = slot {
            self.count(&slot, 0);
        }
    }

    /// Records the current size of a group's open apply batch.
    pub(super) fn count(&self, slot: &Slot, now: usize) {
        let before = slot.open_bytes.swap(now, Ordering::Relaxed);
        self.open_bytes.fetch_add(now, Ordering::Relaxed);
        self.open_bytes.fetch_sub(before, Ordering::Relaxed);
    }

    pub(super) fn open_bytes(&self, group: u32) -> usize {
        let slot = self.find(group);
        slot.map_or(0, |slot| slot.open_bytes.load(Ordering::Relaxed))
    }

    /// Returns the total size of the open apply batches of all groups except `excluded`.
    pub(super) fn open_bytes_without(&self, others: &[u32]) -> usize {
        let total = self.open_bytes.load(Ordering::Relaxed);
        let of_others = others.iter().map(|group| self.open_bytes(*group));
        total.saturating_sub(of_others.sum())
    }

    /// Returns the group with the largest open apply batch, ignoring `excluded`.
    pub(super) fn fullest_without(&self, others: &[u32]) -> Option<u32> {
        let groups = self.groups.lock();
        let groups = groups.iter().filter(|(group, _)| !others.contains(group));
        let fullest = groups.max_by_key(|(_, slot)| slot.open_bytes.load(Ordering::Relaxed));
        fullest.map(|(group, _)| *group)
    }

    /// Returns the number of sessions in all groups, or `None` if a group's lock is held.
    pub(super) fn sessions(&self) -> Option<usize> {
        let slots: Vec<_> = self.groups.lock().values().cloned().collect();
        let counts = slots.iter().map(|slot| slot.front.try_lock());
        counts
            .map(|front| front.map(|front| front.open.sessions()))
            .sum()
    }
}

fn slot_of(front: Front, agenda: Agenda) -> Arc<Slot> {
    Arc::new(Slot {
        open_bytes: AtomicUsize::new(0),
        front: Mutex::new(front),
        agenda: Mutex::new(agenda),
        search: Mutex::default(),
    })
}

//! What everybody may ask of a store, under a lock that is held for moments only.

use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use super::keys::Rows;
use super::place::Place;
use super::spaces::{Left, Space, Spaces};
use super::split::{Birth, Off};
use super::state::Tombstone;
use super::writing::Closed;
use super::{Applied, Scope};

#[derive(Default)]
pub(super) struct Published {
    /// Those that have a state, or are about to get their first record.
    pub(super) groups: FxHashMap<u32, Progress>,
    pub(super) tombstones: FxHashMap<u32, Tombstone>,
    /// Groups that splits have made, and nobody has asked for.
    pub(super) births: Vec<Birth>,
    /// Groups that may be applied further than what is on disk.
    pub(super) unflushed: FxHashSet<u32>,
    pub(super) spaces: Spaces,
    pub(super) pending: Option<Pending>,
}

/// The write that is on its way: visible in RocksDB from this sequence number on.
pub(super) struct Pending {
    pub(super) visible_from: u64,
    /// Where each group stands then.
    pub(super) groups: Vec<(u32, Arc<Place>, Applied)>,
}

impl Pending {
    pub(super) fn of(&self, group: u32) -> Option<(Arc<Place>, Applied)> {
        let mut groups = self.groups.iter();
        let found = groups.find(|(pending, ..)| *pending == group);
        found.map(|(_, place, applied)| (place.clone(), *applied))
    }
}

#[derive(Clone, Default)]
pub(super) struct Progress {
    pub(super) place: Arc<Place>,
    pub(super) applied: Applied,
    pub(super) flushed: u64,
}

impl Published {
    /// A group that has nothing yet is going to get its first record.
    pub(super) fn begin(&mut self, group: u32) -> Arc<Place> {
        let space = self.spaces.draw();
        let place = Arc::new(Place::new(space.clone(), space, Scope::default()));
        let progress = Progress {
            place: place.clone(),
            ..Progress::default()
        };
        self.groups.insert(group, progress);
        place
    }

    /// None: the group has no state here.
    pub(super) fn state(&self, group: u32) -> Option<&Progress> {
        let progress = self.groups.get(&group);
        progress.filter(|progress| progress.applied.index > 0)
    }

    pub(super) fn applied(&self, group: u32) -> Applied {
        let progress = self.groups.get(&group);
        progress.map_or(Applied::default(), |progress| progress.applied)
    }

    /// The burst is in the store.
    pub(super) fn written(&mut self, closed: Closed) {
        let Closed {
            group,
            applied,
            place,
            off,
            ..
        } = closed;
        let progress = self.groups.entry(group).or_default();
        (progress.place, progress.applied) = (place, applied);
        self.unflushed.insert(group);
        match off {
            None => {}
            Some(Off::Given(space, given)) => {
                for rows in given {
                    self.leave(&space, rows, false);
                }
            }
            Some(Off::Made(place, birth)) => {
                let progress = Progress {
                    place,
                    applied,
                    flushed: 0,
                };
                self.groups.insert(birth.group, progress);
                self.unflushed.insert(birth.group);
                self.births.push(birth);
            }
        }
    }

    /// A group has these rows no more. `is_settled`: that is on disk.
    pub(super) fn leave(&mut self, space: &Space, rows: Rows, is_settled: bool) {
        let mut groups = self.groups.values();
        let is_shared = groups.any(|progress| progress.place.uses(space));
        self.spaces.leave(Left {
            space: space.clone(),
            rows: is_shared.then_some(rows),
            is_settled,
        });
    }

    /// The same of all rows that a group had there; that is on disk.
    pub(super) fn leave_place(&mut self, place: &Place) {
        let [sessions, data, timers] = place.rows();
        self.leave(&place.home, sessions, true);
        self.leave(&place.data, data, true);
        self.leave(&place.data, timers, true);
    }
}

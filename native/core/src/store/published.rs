//! The state of all groups as readers see it. Its lock is held only briefly.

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
    /// The groups that have state, or are about to execute their first record.
    pub(super) groups: FxHashMap<u32, Progress>,
    pub(super) tombstones: FxHashMap<u32, Tombstone>,
    /// The groups created by splits that `take_split_children` has not returned yet.
    pub(super) births: Vec<Birth>,
    /// The groups whose applied index may be ahead of their flushed index.
    pub(super) unflushed: FxHashSet<u32>,
    pub(super) spaces: Spaces,
    pub(super) pending: Option<Pending>,
}

/// The RocksDB write in progress. It is visible to snapshots with a sequence number of at least
/// `visible_from`.
pub(super) struct Pending {
    pub(super) visible_from: u64,
    /// The state of each affected group after the write.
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
    /// Registers a group without state, before its first record is executed.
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

    /// Returns `None` if the group has no state on this node.
    pub(super) fn state(&self, group: u32) -> Option<&Progress> {
        let progress = self.groups.get(&group);
        progress.filter(|progress| progress.applied.index > 0)
    }

    pub(super) fn applied(&self, group: u32) -> Applied {
        let progress = self.groups.get(&group);
        progress.map_or(Applied::default(), |progress| progress.applied)
    }

    /// Publishes an apply batch that has been written to RocksDB.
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

    /// Schedules the deletion of rows that a group no longer owns. If no group uses the keyspace,
    /// all of it is deleted. `is_durable` is true if the change of ownership is flushed.
    pub(super) fn leave(&mut self, space: &Space, rows: Rows, is_settled: bool) {
        let mut groups = self.groups.values();
        let is_shared = groups.any(|progress| progress.place.uses(space));
        self.spaces.leave(Left {
            space: space.clone(),
            rows: is_shared.then_some(rows),
            is_settled,
        });
    }

    /// Schedules the deletion of all rows of a removed or replaced group. The removal or
    /// replacement must be flushed.
    pub(super) fn leave_place(&mut self, place: &Place) {
        let [sessions, data, timers] = place.rows();
        self.leave(&place.home, sessions, true);
        self.leave(&place.data, data, true);
        self.leave(&place.data, timers, true);
    }
}

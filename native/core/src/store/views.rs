//! Pinned views: snapshots that a scan keeps from page to page. Bounded in number and in life.

use std::hash::{DefaultHasher, Hasher};

use rustc_hash::FxHashMap;

use super::StoreError;
use super::options::StoreLimits;
use super::view::ReadView;

/// Of an id: JavaScript holds them exactly. 0 and 1 mean something else.
const ID_BITS: u32 = 53;
const ID_FIRST: u64 = 2;

pub(super) struct Views {
    pinned: FxHashMap<u64, Pinned>,
    /// Nobody else may know it: whoever can guess an id can read and close the view of another client.
    seed: u64,
    /// Views that were ever pinned.
    count: u64,
    limits: StoreLimits,
}

struct Pinned {
    view: ReadView,
    used_ms: u64,
}

impl Views {
    pub(super) fn new(seed: u64, limits: StoreLimits) -> Views {
        Views {
            pinned: FxHashMap::default(),
            seed,
            count: 0,
            limits,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.pinned.len()
    }

    /// Keeps a view, and returns its id. `TooManyViews` when all places are taken by views in use: a newcomer waits
    /// rather than breaking the scans that are under way.
    pub(super) fn pin(&mut self, view: ReadView, now_ms: u64) -> Result<u64, StoreError> {
        self.expire(now_ms);
        if self.pinned.len() >= self.limits.views_max {
            return Err(StoreError::TooManyViews);
        }
        let id = self.draw_id();
        self.pinned.insert(
            id,
            Pinned {
                view,
                used_ms: now_ms,
            },
        );
        Ok(id)
    }

    /// Says nothing of other ids: SipHash of the seed and a counter.
    fn draw_id(&mut self) -> u64 {
        loop {
            self.count += 1;
            let mut hasher = DefaultHasher::new();
            hasher.write_u64(self.seed);
            hasher.write_u64(self.count);
            let id = hasher.finish() >> (u64::BITS - ID_BITS);
            if id >= ID_FIRST && !self.pinned.contains_key(&id) {
                return id;
            }
        }
    }

    /// The view with this id, used now.
    pub(super) fn get(&mut self, id: u64, group: u32, now_ms: u64) -> Result<ReadView, StoreError> {
        self.expire(now_ms);
        match self.pinned.get_mut(&id) {
            Some(pinned) if pinned.view.group() == group => {
                pinned.used_ms = pinned.used_ms.max(now_ms);
                Ok(pinned.view.clone())
            }
            _ => Err(StoreError::SnapshotLost),
        }
    }

    pub(super) fn release(&mut self, id: u64) {
        self.pinned.remove(&id);
    }

    /// Releases the views that nobody has used for too long.
    pub(super) fn expire(&mut self, now_ms: u64) {
        let idle_ms = self.limits.view_idle_ms;
        self.pinned
            .retain(|_, pinned| now_ms.saturating_sub(pinned.used_ms) <= idle_ms);
    }
}

//! The read snapshots that scans keep pinned between pages. Their number and their idle time are
//! limited.

use std::hash::{DefaultHasher, Hasher};

use rustc_hash::FxHashMap;

use super::StoreError;
use super::options::StoreLimits;
use super::view::ReadView;

/// Ids fit exactly into a JavaScript number. The values 0 and 1 are reserved in
/// `ScanRequest.snapshot`.
const ID_BITS: u32 = 53;
const ID_FIRST: u64 = 2;

pub(super) struct Views {
    pinned: FxHashMap<u64, Pinned>,
    /// Must stay secret: a client that could guess an id could read or close another client's
    /// snapshot.
    seed: u64,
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

    /// Pins a snapshot and returns its id. At the limit, fails with `TooManySnapshots` rather than
    /// evicting the snapshot of a running scan.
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

    /// Returns an unused id that reveals nothing about other ids: a SipHash of the seed and a
    /// counter.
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

    /// Returns the snapshot with this id, and resets its idle time.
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

    /// Releases the snapshots that have been idle for too long.
    pub(super) fn expire(&mut self, now_ms: u64) {
        let idle_ms = self.limits.view_idle_ms;
        self.pinned
            .retain(|_, pinned| now_ms.saturating_sub(pinned.used_ms) <= idle_ms);
    }
}

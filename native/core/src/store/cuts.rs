//! Holds the local parts of cross-shard snapshots: one read snapshot per group, under a common id.
//! The caller (`ts/kv/cuts`) ensures that the parts show the same point in time, limits their
//! number, and closes them.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::{ReadView, Store, StoreError};

/// Keyed by snapshot id, then by the first key of each group's range.
pub(super) type Cuts = FxHashMap<u64, BTreeMap<Vec<u8>, ReadView>>;

impl Store {
    /// Adds the current state of `group` to a cross-shard snapshot. It stays readable even if the
    /// group is split or removed.
    pub fn pin_cut(&self, cut: u64, group: u32) -> Result<(), StoreError> {
        let view = self.view(group).ok_or(StoreError::NotHere)?;
        let start = view.place().scope.start.clone();
        self.cuts.lock().entry(cut).or_default().insert(start, view);
        Ok(())
    }

    /// Releases a cross-shard snapshot. Unknown ids are ignored.
    pub fn close_cut(&self, cut: u64) {
        self.cuts.lock().remove(&cut);
    }

    /// Returns the only part of the snapshot that can contain `key`. The caller must still check
    /// the end of its range.
    pub(super) fn cut_at(&self, cut: u64, key: &[u8]) -> Option<ReadView> {
        let cuts = self.cuts.lock();
        let (_, view) = cuts.get(&cut)?.range(..=key.to_vec()).next_back()?;
        Some(view.clone())
    }

    pub(super) fn cut_of(&self, cut: u64, group: u32) -> Option<ReadView> {
        let cuts = self.cuts.lock();
        let mut views = cuts.get(&cut)?.values();
        views.find(|view| view.group() == group).cloned()
    }
}

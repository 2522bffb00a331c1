//! The views of cuts: of several groups, under one id. That they are of one moment, how many there may be and when they end is
//! for the caller to see to (`ts/kv/cuts`).

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::{ReadView, Store, StoreError};

/// By id, then by the first key of each view.
pub(super) type Cuts = FxHashMap<u64, BTreeMap<Vec<u8>, ReadView>>;

impl Store {
    /// Adds the present of `group` to a cut. It stays readable whatever becomes of the group.
    pub fn pin_cut(&self, cut: u64, group: u32) -> Result<(), StoreError> {
        let view = self.view(group).ok_or(StoreError::NotHere)?;
        let start = view.place().scope.start.clone();
        self.cuts.lock().entry(cut).or_default().insert(start, view);
        Ok(())
    }

    /// Unknown ids are fine.
    pub fn close_cut(&self, cut: u64) {
        self.cuts.lock().remove(&cut);
    }

    /// The only view of the cut that may have `key`.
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

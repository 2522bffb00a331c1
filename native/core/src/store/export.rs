//! All that a group holds, in order, over one view: what a snapshot is made of.

use rocksdb::ReadOptions;

use super::keys::{Rows, SPACE_BYTES};
use super::view::ReadView;
use super::{Applied, Scope, Store, StoreError};

/// The rows of a group as of one moment, handed out piece by piece while the store goes on. Keeps the files open, and what
/// is overwritten meanwhile on disk, as a `ReadView` does.
pub struct Export {
    view: ReadView,
    /// What was not handed out, the next last.
    rest: Vec<Rows>,
}

impl Store {
    /// Begins with the present: what is written, not what is evaluated alone. None: the group has no state here.
    pub fn export(&self, group: u32) -> Option<Export> {
        self.view(group).map(Export::of)
    }

    /// The same of the group as a cut has it. None: it has not.
    pub fn export_cut(&self, cut: u64, group: u32) -> Option<Export> {
        self.cut_of(cut, group).map(Export::of)
    }
}

impl Export {
    fn of(view: ReadView) -> Export {
        let rest = view.place().rows().into_iter().rev().collect();
        Export { view, rest }
    }

    /// How far the group is applied in what is handed out.
    pub fn applied(&self) -> Applied {
        self.view.applied()
    }

    /// Which keys they are of.
    pub fn scope(&self) -> &Scope {
        &self.view.place().scope
    }

    /// Hands out rows, keys ascending and without their space, until `take` says true or there are no more: sessions, history, data and timers,
    /// not the applied index. True: that was all.
    pub fn rows(&mut self, take: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<bool, StoreError> {
        while let Some((from, end)) = self.rest.pop() {
            let mut options = ReadOptions::default();
            options.set_snapshot(self.view.snapshot());
            options.fill_cache(false); // what is read once must not drive out what is read often
            options.set_iterate_lower_bound(from);
            options.set_iterate_upper_bound(end.clone());
            let mut rows = self.view.database().db.raw_iterator_opt(options);
            rows.seek_to_first();
            while let Some((key, value)) = rows.item() {
                if take(&key[SPACE_BYTES..], value) {
                    self.rest.push(([key, &[0]].concat(), end));
                    return Ok(false);
                }
                rows.next();
            }
            rows.status()?;
        }
        Ok(true)
    }
}

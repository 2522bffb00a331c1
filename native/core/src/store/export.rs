//! Exports all rows of a group, in key order, as the contents of a Raft snapshot.

use rocksdb::ReadOptions;

use super::keys::{Rows, SPACE_BYTES};
use super::view::ReadView;
use super::{Applied, Scope, Store, StoreError};

/// A resumable iterator over a group's rows at one point in time. Like any `ReadSnapshot`, it keeps
/// the database open and prevents overwritten rows from being reclaimed.
pub struct Export {
    view: ReadView,
    /// The row ranges that are not exported yet, in reverse order.
    rest: Vec<Rows>,
}

impl Store {
    /// Starts an export of the group's applied state. Executed but unwritten records are not
    /// included. Returns `None` if the group has no state on this node.
    pub fn export(&self, group: u32) -> Option<Export> {
        self.view(group).map(Export::of)
    }

    /// Starts an export of the group's part of a cross-shard snapshot. Returns `None` if there is
    /// no such part.
    pub fn export_cut(&self, cut: u64, group: u32) -> Option<Export> {
        self.cut_of(cut, group).map(Export::of)
    }
}

impl Export {
    fn of(view: ReadView) -> Export {
        let rest = view.place().rows().into_iter().rev().collect();
        Export { view, rest }
    }

    /// Returns the applied position of the exported state.
    pub fn applied(&self) -> Applied {
        self.view.applied()
    }

    pub fn scope(&self) -> &Scope {
        &self.view.place().scope
    }

    /// Passes rows to `visit` in key order, without their keyspace id, until `visit` returns true.
    /// The rows cover sessions, the change log, data and timers, but not the applied position.
    /// Returns true if the export is complete.
    pub fn rows(&mut self, take: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<bool, StoreError> {
        while let Some((from, end)) = self.rest.pop() {
            let mut options = ReadOptions::default();
            options.set_snapshot(self.view.snapshot());
            options.fill_cache(false); // do not evict frequently read blocks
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

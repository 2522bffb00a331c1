//! Keyspaces: the numeric prefixes of RocksDB keys. When a Raft snapshot replaces the state of a
//! Raft group, the new state is written into a new keyspace, next to the old one. Rows that no
//! group owns any more are deleted in the background.

use std::sync::Arc;

use super::keys::RowRange;

/// A reference-counted keyspace id. Every group and reader that uses the keyspace holds a clone.
/// Keyspace 0 holds only metadata.
#[derive(Clone, Default, PartialEq, Eq)]
pub(in crate::store) struct Keyspace(Arc<u32>);

impl Keyspace {
    pub fn id(&self) -> u32 {
        *self.0
    }
}

/// Rows that no group owns any more.
pub(in crate::store) struct Garbage {
    pub keyspace: Keyspace,
    /// The range to delete, or `None` for the whole keyspace.
    pub rows: Option<RowRange>,
    /// True if the write by which the group gave up these rows has been flushed to disk. Until
    /// then, a crash may undo that write, and the group would need the rows again.
    pub is_durably_orphaned: bool,
}

/// Allocates keyspace ids, and queues garbage for deletion.
#[derive(Default)]
pub(in crate::store) struct Keyspaces {
    /// The highest id in use so far.
    last_id: u32,
    garbage: Vec<Garbage>,
}

impl Keyspaces {
    /// Registers a keyspace that was found when the store was opened.
    pub fn register_existing(&mut self, id: u32) -> Keyspace {
        self.last_id = self.last_id.max(id);
        Keyspace(Arc::new(id))
    }

    /// Returns a new, empty keyspace.
    pub fn allocate(&mut self) -> Keyspace {
        let next = self.last_id.checked_add(1);
        self.register_existing(next.expect("keyspace ids are exhausted"))
    }

    /// Queues rows for deletion. Queuing a whole keyspace drops any ranges of that keyspace from
    /// the queue.
    pub fn add_garbage(&mut self, garbage: Garbage) {
        if garbage.rows.is_none() {
            self.garbage
                .retain(|queued| queued.keyspace != garbage.keyspace);
        }
        self.garbage.push(garbage);
    }

    /// Removes and returns garbage that no reader needs. If it is not yet `is_durably_orphaned`,
    /// the caller must flush before it removes any SST files.
    pub fn take_deletable_garbage(&mut self) -> Option<Garbage> {
        // A range can be deleted at any time, because existing RocksDB snapshots still see its
        // rows. A whole keyspace is deleted by removing its SST files, so it must wait until this
        // queue holds the only reference to it.
        let is_deletable = |garbage: &Garbage| {
            garbage.rows.is_some() || Arc::strong_count(&garbage.keyspace.0) == 1
        };
        let index = self.garbage.iter().position(is_deletable)?;
        Some(self.garbage.swap_remove(index))
    }
}

//! Keyspaces: the numeric prefixes of RocksDB keys. A replacement state for a group is written into
//! a new keyspace, next to the old one. Rows that no group owns any more are deleted in the
//! background.

use std::sync::Arc;

use super::keys::Rows;

/// A reference-counted keyspace id. Every group and reader that uses the keyspace holds a clone.
/// Keyspace 0 holds only metadata.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Space(Arc<u32>);

impl Space {
    pub(super) fn number(&self) -> u32 {
        *self.0
    }
}

/// Rows that no group owns any more.
pub(super) struct Left {
    pub(super) space: Space,
    /// The range to delete, or `None` for the whole keyspace.
    pub(super) rows: Option<Rows>,
    /// True if the change of ownership is flushed. Until then, a crash may return the rows to their
    /// group.
    pub(super) is_settled: bool,
}

#[derive(Default)]
pub(super) struct Spaces {
    /// The highest id in use so far.
    last: u32,
    left: Vec<Left>,
}

impl Spaces {
    /// Registers a keyspace that was found when the store was opened.
    pub(super) fn found(&mut self, number: u32) -> Space {
        self.last = self.last.max(number);
        Space(Arc::new(number))
    }

    /// Returns a new, empty keyspace.
    pub(super) fn draw(&mut self) -> Space {
        let next = self.last.checked_add(1);
        self.found(next.expect("keyspace ids are exhausted"))
    }

    pub(super) fn leave(&mut self, left: Left) {
        if left.rows.is_none() {
            self.left.retain(|known| known.space != left.space);
        }
        self.left.push(left);
    }

    /// Removes and returns garbage that can be deleted now. A whole keyspace must have no readers,
    /// because its files are deleted. A range of rows can be deleted at any time, because it stays
    /// visible to existing snapshots.
    pub(super) fn take_idle(&mut self) -> Option<Left> {
        let is_idle = |left: &Left| left.rows.is_some() || Arc::strong_count(&left.space.0) == 1;
        let idle = self.left.iter().position(is_idle)?;
        Some(self.left.swap_remove(idle))
    }
}

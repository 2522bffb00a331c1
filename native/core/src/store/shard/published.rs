//! The *published* state of all Raft groups, which is the state that readers see: each group's key
//! range and how far it has applied its log. It is updated after each write to RocksDB (see
//! `apply/writer.rs`). Its mutex, `Store::published`, is held only briefly. A group *has state* on
//! this node once it has applied an entry or installed a snapshot.

use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use super::descriptor::RangeDescriptor;
use super::group_state::Tombstone;
use super::split::{SplitChild, SplitOff};
use crate::store::apply::writer::ClosedBatch;
use crate::store::db::keys::RowRange;
use crate::store::db::keyspace::{Garbage, Keyspace, Keyspaces};
use crate::store::{AppliedPosition, KeyRange};

#[derive(Default)]
pub(in crate::store) struct PublishedState {
    /// The groups that have state, or are about to execute their first log entry.
    pub(in crate::store) groups: FxHashMap<u32, PublishedGroup>,
    /// Marks the groups whose replica was removed from this node.
    pub(in crate::store) tombstones: FxHashMap<u32, Tombstone>,
    /// The groups that shard splits have created on this node. They wait here until the caller
    /// collects them with `Store::take_split_children`.
    pub(in crate::store) split_children: Vec<SplitChild>,
    /// The groups that may have writes which a crash would lose. RocksDB's WAL is off, so a write
    /// is durable only after a memtable flush.
    pub(in crate::store) unflushed_groups: FxHashSet<u32>,
    /// Allocates keyspaces (numeric prefixes of RocksDB keys). Also queues the deletion of rows
    /// (RocksDB keys with their values) that no group owns any more.
    pub(in crate::store) keyspaces: Keyspaces,
    pub(in crate::store) pending_write: Option<PendingWrite>,
}

/// The RocksDB write in progress. A reader may take a RocksDB snapshot that already contains this
/// write before the write is published. Such a reader must use the group states given here.
pub(in crate::store) struct PendingWrite {
    /// The lowest RocksDB sequence number at which a snapshot contains the write.
    pub(in crate::store) visible_from: u64,
    /// The id of each affected group, with its state after the write.
    pub(in crate::store) groups: Vec<(u32, Arc<RangeDescriptor>, AppliedPosition)>,
}

impl PendingWrite {
    pub(in crate::store) fn state_of(
        &self,
        group: u32,
    ) -> Option<(Arc<RangeDescriptor>, AppliedPosition)> {
        let mut groups = self.groups.iter();
        let found = groups.find(|(id, ..)| *id == group);
        found.map(|(_, descriptor, applied)| (descriptor.clone(), *applied))
    }
}

#[derive(Clone, Default)]
pub(in crate::store) struct PublishedGroup {
    /// The group's key range, keyspaces and transaction locks.
    pub(in crate::store) descriptor: Arc<RangeDescriptor>,
    pub(in crate::store) applied: AppliedPosition,
    /// The applied index that would survive a crash.
    pub(in crate::store) flushed_index: u64,
}

impl PublishedState {
    /// Registers a group that has no state yet, before its first log entry is executed. Returns its
    /// new descriptor.
    pub(in crate::store) fn create_group(&mut self, group: u32) -> Arc<RangeDescriptor> {
        let keyspace = self.keyspaces.allocate();
        // A group has one keyspace for its key-value data, and one for its own rows, such as client
        // sessions. They differ only once a split makes groups share their data keyspace.
        let descriptor = Arc::new(RangeDescriptor::new(
            keyspace.clone(),
            keyspace,
            KeyRange::default(),
        ));
        let published_group = PublishedGroup {
            descriptor: descriptor.clone(),
            ..PublishedGroup::default()
        };
        self.groups.insert(group, published_group);
        descriptor
    }

    /// Returns `None` if the group has no state on this node.
    pub(in crate::store) fn group_with_state(&self, group: u32) -> Option<&PublishedGroup> {
        let published_group = self.groups.get(&group);
        published_group.filter(|published_group| published_group.applied.index > 0)
    }

    pub(in crate::store) fn applied(&self, group: u32) -> AppliedPosition {
        let published_group = self.groups.get(&group);
        published_group.map_or(AppliedPosition::default(), |published_group| {
            published_group.applied
        })
    }

    /// Publishes the effects of a group's log entries after they have been written to RocksDB.
    /// `written_batch` describes those entries, and its `split_off` is set if they end with a shard
    /// split.
    pub(in crate::store) fn on_batch_written(&mut self, written_batch: ClosedBatch) {
        let ClosedBatch {
            group,
            applied,
            descriptor,
            split_off,
            ..
        } = written_batch;
        let published_group = self.groups.entry(group).or_default();
        (published_group.descriptor, published_group.applied) = (descriptor, applied);
        self.unflushed_groups.insert(group);
        match split_off {
            None => {}
            // The entries split the group, but this node has already received the new group by Raft
            // snapshot, or has removed its replica. So the rows that were split off are not needed.
            Some(SplitOff::Discarded(keyspace, ranges)) => {
                for rows in ranges {
                    self.discard_rows(&keyspace, rows, /* is_durably_orphaned */ false);
                }
            }
            Some(SplitOff::NewGroup(descriptor, child)) => {
                let published_group = PublishedGroup {
                    descriptor,
                    applied,
                    flushed_index: 0,
                };
                self.groups.insert(child.group, published_group);
                self.unflushed_groups.insert(child.group);
                self.split_children.push(child);
            }
        }
    }

    /// Schedules the deletion of rows that a group no longer owns. If no other group uses their
    /// keyspace, the whole keyspace is deleted. `is_durably_orphaned` is true if the write by
    /// which the group gave up the rows is flushed to disk. Until then, a crash could undo that
    /// write.
    pub(in crate::store) fn discard_rows(
        &mut self,
        keyspace: &Keyspace,
        rows: RowRange,
        is_durably_orphaned: bool,
    ) {
        let mut groups = self.groups.values();
        let is_shared =
            groups.any(|published_group| published_group.descriptor.uses_keyspace(keyspace));
        self.keyspaces.add_garbage(Garbage {
            keyspace: keyspace.clone(),
            // `None` deletes the whole keyspace.
            rows: is_shared.then_some(rows),
            is_durably_orphaned,
        });
    }

    /// Schedules the deletion of all rows of a group that was removed, or replaced by a snapshot.
    /// The removal or replacement must already be flushed to disk.
    pub(in crate::store) fn discard_group_rows(&mut self, descriptor: &RangeDescriptor) {
        let [group_rows, data_rows, expiry_timer_rows] = descriptor.row_ranges();
        self.discard_rows(
            &descriptor.group_keyspace,
            group_rows,
            /* is_durably_orphaned */ true,
        );
        self.discard_rows(
            &descriptor.data_keyspace,
            data_rows,
            /* is_durably_orphaned */ true,
        );
        self.discard_rows(
            &descriptor.data_keyspace,
            expiry_timer_rows,
            /* is_durably_orphaned */ true,
        );
    }
}

//! The *published* state of all Raft groups, which is the state that readers see: each group's key
//! range and how far it has applied its log. It is updated after each write to RocksDB (see
//! `store.rs`). Its mutex, `Store::published`, is held only briefly. A group *has state* on
//! this node once it has applied an entry or installed a snapshot.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use rustc_hash::{FxHashMap, FxHashSet};

use super::descriptor::RangeDescriptor;
use super::group_state::{Tombstone, read_group_states, read_tombstones};
use super::split::{SplitChild, SplitOff};
use crate::debug_invariant;
use crate::store::db::database::Database;
use crate::store::db::keys::RowRange;
use crate::store::db::keyspace::{Garbage, Keyspace, Keyspaces};
use crate::store::db::orphans::find_orphans;
use crate::store::read::read_snapshot::OwnedSnapshot;
use crate::store::txn::lock_table::TxnLocks;
use crate::store::{AppliedPosition, KeyRange, ReadSnapshot, StoreError};

/// Shares the published state between threads, and pairs it with RocksDB snapshots.
pub(in crate::store) struct PublishedGroups {
    database: Arc<Database>,
    state: Mutex<PublishedState>,
}

impl PublishedGroups {
    pub fn new(database: Arc<Database>, state: PublishedState) -> PublishedGroups {
        let state = Mutex::new(state);
        PublishedGroups { database, state }
    }

    pub fn lock(&self) -> MutexGuard<'_, PublishedState> {
        self.state.lock()
    }

    /// Returns the groups that have state, in ascending order.
    pub fn groups(&self) -> Vec<u32> {
        let published = self.lock();
        let groups = published.groups.iter();
        let applied = groups.filter(|(_, published_group)| published_group.applied.index > 0);
        let mut groups: Vec<u32> = applied.map(|(group, _)| *group).collect();
        groups.sort_unstable();
        groups
    }

    pub fn applied(&self, group: u32) -> AppliedPosition {
        let applied = self.lock().groups.get(&group).map(|state| state.applied);
        applied.unwrap_or_default()
    }

    pub fn descriptor(&self, group: u32) -> Option<Arc<RangeDescriptor>> {
        Some(self.lock().group_with_state(group)?.descriptor.clone())
    }

    pub fn txn_locks(&self, group: u32) -> Arc<TxnLocks> {
        let descriptor = self.descriptor(group);
        descriptor.map_or_else(Arc::default, |descriptor| descriptor.txn_locks.clone())
    }

    /// Returns the RocksDB sequence number that a new snapshot would have.
    pub fn latest_sequence_number(&self) -> u64 {
        self.database.db.latest_sequence_number()
    }

    /// Takes a snapshot of the group. Fails with `WrongShard` if it has no state on this node.
    pub fn snapshot(&self, group: u32) -> Result<ReadSnapshot, StoreError> {
        let published = self.lock();
        let snapshot = OwnedSnapshot::new(&self.database);
        let sequence_number = snapshot.sequence_number();
        // `published` describes each group as of the last finished RocksDB write. A write in
        // progress may already be visible to the RocksDB snapshot; in that case, use the group's
        // state after that write.
        let pending = published.pending_write.as_ref();
        let visible_write = pending.filter(|pending| sequence_number >= pending.visible_from);
        let written = visible_write
            .and_then(|write| write.groups.iter().find(|written| written.group == group));
        let (descriptor, applied) = match written {
            Some(written) => (written.descriptor.clone(), written.applied),
            None => {
                let state = published.group_with_state(group);
                let state = state.ok_or(StoreError::WrongShard)?;
                (state.descriptor.clone(), state.applied)
            }
        };
        Ok(ReadSnapshot::new(snapshot, group, descriptor, applied))
    }
}

#[derive(Default)]
pub(in crate::store) struct PublishedState {
    /// The groups that have state, or are about to execute their first log entry.
    pub groups: FxHashMap<u32, PublishedGroup>,
    /// Marks the groups whose replica was removed from this node.
    pub tombstones: FxHashMap<u32, Tombstone>,
    /// The groups whose state was lost with an earlier, damaged store, and has not been replaced.
    pub discarded: FxHashSet<u32>,
    /// The groups that shard splits have created on this node. They wait here until the caller
    /// collects them with `Store::take_split_children`.
    pub split_children: Vec<SplitChild>,
    /// The groups that may have writes which a crash would lose. RocksDB's WAL is off, so a write
    /// is durable only after a memtable flush.
    pub unflushed_groups: FxHashSet<u32>,
    /// Allocates keyspaces. Also queues the deletion of rows that no group owns any more.
    pub keyspaces: Keyspaces,
    pub pending_write: Option<PendingWrite>,
}

/// The RocksDB write in progress. A reader may take a RocksDB snapshot that already contains this
/// write before the write is published. Such a reader must use the group states given here.
pub(in crate::store) struct PendingWrite {
    /// The lowest RocksDB sequence number at which a snapshot contains the write.
    pub visible_from: u64,
    pub groups: Vec<WrittenGroup>,
}

/// A group's state after a write.
pub(in crate::store) struct WrittenGroup {
    pub group: u32,
    pub descriptor: Arc<RangeDescriptor>,
    pub applied: AppliedPosition,
}

#[derive(Clone, Default)]
pub(in crate::store) struct PublishedGroup {
    /// The group's key range, keyspaces and transaction locks.
    pub descriptor: Arc<RangeDescriptor>,
    pub applied: AppliedPosition,
    /// The applied index that would survive a crash.
    pub flushed_index: u64,
}

impl PublishedState {
    /// Reads the state of all groups when the store is opened.
    pub fn load(database: &Database) -> Result<PublishedState, StoreError> {
        let groups = read_group_states(&database.db)?;
        let mut published = PublishedState {
            tombstones: read_tombstones(&database.db)?.into_iter().collect(),
            ..PublishedState::default()
        };
        // Queue the rows that no group owns for deletion.
        let mut orphans = Vec::new();
        for family in database.families() {
            orphans.extend(find_orphans(database.db.raw_iterator_cf(family), &groups)?);
        }
        for (keyspace_id, rows) in orphans {
            let keyspace = published.keyspaces.register_existing(keyspace_id);
            published.keyspaces.add_garbage(Garbage {
                keyspace,
                rows,
                // The write that orphaned the rows is durable, so a crash cannot make them needed
                // again.
                is_durably_orphaned: true,
            });
        }
        let mut keyspaces: FxHashMap<u32, Keyspace> = FxHashMap::default();
        for (group, state) in groups {
            let [data_keyspace, group_keyspace] =
                [state.data_keyspace, state.group_keyspace].map(|keyspace_id| {
                    let register = || published.keyspaces.register_existing(keyspace_id);
                    keyspaces
                        .entry(keyspace_id)
                        .or_insert_with(register)
                        .clone()
                });
            let txn_locks = TxnLocks::load(database, state.group_keyspace)?;
            let descriptor =
                RangeDescriptor::new(data_keyspace, group_keyspace, state.key_range, txn_locks);
            published.install(group, descriptor, state.applied);
        }
        Ok(published)
    }

    /// Switches readers to a flushed state of the group, and orphans the rows of its old state.
    pub fn install(
        &mut self,
        group: u32,
        descriptor: Arc<RangeDescriptor>,
        applied: AppliedPosition,
    ) {
        self.discarded.remove(&group);
        // The installed state supersedes one from a split that the caller has yet to collect.
        self.split_children.retain(|child| child.group != group);
        let published_group = PublishedGroup {
            descriptor,
            applied,
            flushed_index: applied.index,
        };
        if let Some(replaced) = self.groups.insert(group, published_group) {
            self.orphan_group_rows(&replaced.descriptor);
        }
    }

    /// Replaces the group with its tombstone, which must be flushed, and orphans its rows.
    pub fn remove(&mut self, group: u32, tombstone: Tombstone) {
        self.discarded.remove(&group);
        self.tombstones.insert(group, tombstone);
        self.unflushed_groups.remove(&group);
        // If a split has just created this group, it must no longer be reported as new.
        self.split_children.retain(|child| child.group != group);
        if let Some(published_group) = self.groups.remove(&group) {
            self.orphan_group_rows(&published_group.descriptor);
        }
    }

    pub fn has_or_had_replica(&self, group: u32) -> bool {
        self.group_with_state(group).is_some()
            || self.tombstones.contains_key(&group)
            || self.discarded.contains(&group)
    }

    /// Registers a group that has no state yet, before its first log entry is executed. Returns its
    /// new descriptor.
    pub fn create_group(&mut self, group: u32) -> Arc<RangeDescriptor> {
        let keyspace = self.keyspaces.allocate();
        // A group has one keyspace for its key-value data, and one for its own rows, such as client
        // sessions. They differ only once a split makes groups share their data keyspace.
        let descriptor = RangeDescriptor::new(
            keyspace.clone(),
            keyspace,
            KeyRange::default(),
            TxnLocks::default(),
        );
        let published_group = PublishedGroup {
            descriptor: descriptor.clone(),
            ..PublishedGroup::default()
        };
        self.groups.insert(group, published_group);
        descriptor
    }

    /// Returns `None` if the group has no state on this node.
    pub fn group_with_state(&self, group: u32) -> Option<&PublishedGroup> {
        let published_group = self.groups.get(&group);
        published_group.filter(|published_group| published_group.applied.index > 0)
    }

    /// Publishes the effects of a group's log entries after they have been written to RocksDB.
    /// `split_off` is set if they end with a shard split.
    pub fn on_batch_written(&mut self, written: WrittenGroup, split_off: Option<SplitOff>) {
        let WrittenGroup {
            group,
            descriptor,
            applied,
        } = written;
        let published_group = self.groups.entry(group).or_default();
        let previous = published_group.applied;
        debug_invariant!(
            applied.index > previous.index,
            "a write must advance the applied index"
        );
        debug_invariant!(
            applied.revision >= previous.revision && applied.time >= previous.time,
            "revisions and log time must not decrease"
        );
        published_group.descriptor = descriptor;
        published_group.applied = applied;
        self.unflushed_groups.insert(group);
        match split_off {
            None => {}
            // The entries split the group, but this node has already received the new group by Raft
            // snapshot, or has removed its replica. So the rows that were split off are not needed.
            Some(SplitOff::Discarded(keyspace, ranges)) => {
                for rows in ranges {
                    self.orphan_rows(&keyspace, rows, /* is_durably_orphaned */ false);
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
    fn orphan_rows(&mut self, keyspace: &Keyspace, rows: RowRange, is_durably_orphaned: bool) {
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
    fn orphan_group_rows(&mut self, descriptor: &RangeDescriptor) {
        let [group_rows, client_rows @ ..] = descriptor.row_ranges();
        let is_durably_orphaned = true;
        self.orphan_rows(&descriptor.group_keyspace, group_rows, is_durably_orphaned);
        for rows in client_rows {
            self.orphan_rows(&descriptor.data_keyspace, rows, is_durably_orphaned);
        }
    }
}

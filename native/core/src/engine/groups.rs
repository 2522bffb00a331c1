//! How far each Raft group's log is durable, executed and applied.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use rustc_hash::FxHashMap;

use crate::store::{AppliedPosition, IndexedConf};

pub const META_GROUP: u32 = 1;

/// The engine's view of one Raft group: how far its log is durable, executed and applied.
pub(crate) struct Group {
    pub id: u32,
    /// The last index executed, whether or not it has been written to RocksDB.
    pub executed: AtomicU64,
    /// The last index whose rows were prefetched. Only a hint: the entry may since have been
    /// replaced.
    pub prefetched: AtomicU64,
    /// The last index whose command results were queued for delivery to JavaScript.
    pub results_queued: AtomicU64,
    /// The last index written to RocksDB, and so visible to reads.
    pub applied: AtomicU64,
    /// The revision as of the `applied` index.
    pub revision: AtomicU64,
    /// The index up to which the Raft layer allows log compaction. Compaction also stops at the
    /// last index that RocksDB has flushed to disk.
    pub compactable_index: AtomicU64,
    /// The last index of the log at startup. An earlier process may have executed up to there.
    pub recovered_index: u64,
    durable: Mutex<DurableTracker>,
    /// (index, encoded Raft configuration) pairs in ascending order: the latest applied
    /// configuration, followed by those not yet applied.
    confs: Mutex<Vec<IndexedConf>>,
}

/// Maximum number of configurations kept per group. Few are needed, because each membership change
/// waits for the previous one.
const CONFS_MAX: usize = 16;

/// Derives a group's durable `index` from WAL sequence numbers. `in_flight` holds (WAL sequence
/// number, last index) for each of this group's submissions that is not yet known to be durable.
#[derive(Default)]
struct DurableTracker {
    index: u64,
    in_flight: std::collections::VecDeque<(u64, u64)>,
}

/// The values of the `Group` fields with these names, read one after the other.
pub struct GroupProgress {
    pub applied: u64,
    pub revision: u64,
    pub executed: u64,
}

impl Group {
    pub fn new(id: u32, applied: u64, revision: u64, durable: u64) -> Group {
        Group {
            id,
            executed: AtomicU64::new(applied),
            prefetched: AtomicU64::new(0),
            results_queued: AtomicU64::new(applied),
            applied: AtomicU64::new(applied),
            revision: AtomicU64::new(revision),
            compactable_index: AtomicU64::new(0),
            recovered_index: durable,
            durable: Mutex::new(DurableTracker {
                index: durable,
                in_flight: Default::default(),
            }),
            confs: Mutex::default(),
        }
    }

    pub fn progress(&self) -> GroupProgress {
        GroupProgress {
            applied: self.applied.load(Ordering::Acquire),
            revision: self.revision.load(Ordering::Acquire),
            executed: self.executed.load(Ordering::Acquire),
        }
    }

    /// Records a configuration, replacing any at the same or a higher index.
    pub fn record_conf(&self, index: u64, conf: Vec<u8>) {
        let applied = self.applied.load(Ordering::Acquire);
        let mut confs = self.confs.lock();
        confs.retain(|(conf_index, _)| *conf_index < index);
        confs.push((index, conf));
        // Drop the oldest configuration while a newer one is already applied, or there are too
        // many.
        while confs.len() > CONFS_MAX || confs.get(1).is_some_and(|(next, _)| *next <= applied) {
            confs.remove(0);
        }
    }

    /// Calls `pin`, which pins some state of the group, and may look up the configuration at that
    /// state's index with its argument. `record_conf` cannot drop the configuration in between.
    pub fn pin_with_conf<T>(
        &self,
        pin: impl FnOnce(&dyn Fn(u64) -> Option<IndexedConf>) -> T,
    ) -> T {
        let confs = self.confs.lock();
        pin(&|index| {
            confs
                .iter()
                .rfind(|(conf_index, _)| *conf_index <= index)
                .cloned()
        })
    }

    /// Resets the group to the state of an installed snapshot, or to the initial state that a shard
    /// split gave it. `last_index` is the last index that remains in the log.
    pub fn reset_to_snapshot(
        &self,
        applied: &AppliedPosition,
        conf: Option<IndexedConf>,
        last_index: u64,
    ) {
        {
            let mut tracker = self.durable.lock();
            // No entry remains after the snapshot, so forget the progress of the old log.
            if last_index <= applied.index {
                tracker.in_flight.clear();
                tracker.index = 0;
            }
            tracker.index = tracker.index.max(applied.index);
        }
        {
            let mut confs = self.confs.lock();
            // Keep the configurations of the entries that remain after the snapshot.
            confs
                .retain(|(conf_index, _)| *conf_index > applied.index && *conf_index <= last_index);
            confs.extend(conf);
            confs.sort_by_key(|(conf_index, _)| *conf_index);
        }
        self.revision.store(applied.revision, Ordering::Release);
        self.results_queued.store(applied.index, Ordering::Release);
        self.executed.store(applied.index, Ordering::Release);
        self.applied.store(applied.index, Ordering::Release);
    }

    pub fn record_submission(&self, wal_seq: u64, last_index: u64) {
        self.durable
            .lock()
            .in_flight
            .push_back((wal_seq, last_index));
    }

    /// Returns the last durable index, given that all submissions up to `durable_seq` are durable.
    pub fn durable_index(&self, durable_seq: u64) -> u64 {
        let mut tracker = self.durable.lock();
        while let Some(&(wal_seq, index)) = tracker.in_flight.front()
            && wal_seq <= durable_seq
        {
            tracker.index = index;
            tracker.in_flight.pop_front();
        }
        tracker.index
    }
}

/// The Raft groups that have a replica on this node.
pub(crate) struct Groups {
    by_id: RwLock<FxHashMap<u32, Arc<Group>>>,
    /// The number of store writes and snapshot installs, which may have advanced an applied index.
    pub apply_count: AtomicU64,
}

impl Groups {
    pub fn new(groups: impl Iterator<Item = Group>) -> Self {
        Self {
            by_id: RwLock::new(groups.map(|group| (group.id, Arc::new(group))).collect()),
            apply_count: AtomicU64::new(0),
        }
    }

    pub fn get(&self, id: u32) -> Option<Arc<Group>> {
        self.by_id.read().get(&id).cloned()
    }

    pub fn get_or_create(&self, id: u32) -> Arc<Group> {
        // The applied index, the revision and the durable index all start at 0.
        let empty = || Arc::new(Group::new(id, 0, 0, 0));
        self.get(id)
            .unwrap_or_else(|| self.by_id.write().entry(id).or_insert_with(empty).clone())
    }

    /// Called when the store was discarded.
    pub fn clear_applied(&self) {
        for group in self.by_id.read().values() {
            for counter in [
                &group.results_queued,
                &group.executed,
                &group.applied,
                &group.revision,
            ] {
                counter.store(0, Ordering::Release);
            }
        }
    }

    pub fn remove(&self, id: u32) {
        self.by_id.write().remove(&id);
    }

    pub fn ids(&self) -> Vec<u32> {
        self.by_id.read().keys().copied().collect()
    }
}

//! A test store (the RocksDB state machine) with several Raft groups, one per shard. Each group has
//! its own in-memory log of *records*, which are encoded log entries. A `Batch` holds the commands
//! of one client request, and gets one `Reply`. A *split* moves the upper part of a *parent*
//! group's keys to a new *child* group.

use std::collections::BTreeMap;

use eraft_core::record::KIND_SPLIT;
use eraft_core::store::{
    AppliedPosition, Deadlines, MemoryDisk, SplitChild, Store, StoreError, StoreOptions,
};

use super::batches::{
    Batch, Entry, GROUP, LogBuilder, Reply, ScanRequest, decode_apply_output, encode_read_request,
    parse_records, split_at,
};
pub use super::store_helpers::StoreHelpers;
use super::store_helpers::{WITH_REPLIES, collect_rows};
use super::stores::open_in_memory;

#[derive(Default)]
pub struct GroupLog {
    /// The index before the first of `records`.
    base_index: u64,
    pub builder: LogBuilder,
    records: Vec<Vec<u8>>,
}

impl GroupLog {
    fn starting_after(group: u32, position: AppliedPosition) -> GroupLog {
        GroupLog {
            base_index: position.index,
            builder: LogBuilder::starting_after(group, position),
            records: Vec::new(),
        }
    }

    pub fn append(&mut self, batches: &[Batch]) {
        self.records.push(self.builder.record(batches));
    }

    pub fn append_without_commands(&mut self, kind: u8, payload: &[u8]) {
        self.records
            .push(self.builder.record_without_commands(kind, payload));
    }
}

pub struct ShardedStore {
    disk: MemoryDisk,
    /// `None` only during `crash_and_replay`.
    store: Option<Store>,
    pub logs: BTreeMap<u32, GroupLog>,
}

impl StoreHelpers for ShardedStore {
    fn store(&self) -> &Store {
        self.store.as_ref().unwrap()
    }
}

impl ShardedStore {
    /// Returns a store in which the group `GROUP` owns all keys.
    pub fn new() -> ShardedStore {
        let disk = MemoryDisk::new().unwrap();
        ShardedStore {
            store: Some(open_in_memory(&disk, StoreOptions::default())),
            disk,
            logs: BTreeMap::from([(GROUP, GroupLog::default())]),
        }
    }

    /// Merges several groups into the `GROUP` of a new store, as the restore of a backup does. Each
    /// source names a group and the store to copy it from, in the order of the groups' key ranges.
    /// `deadlines` says whether a key with a TTL keeps its expiry time or its remaining time.
    pub fn merge(sources: &[(u32, &ShardedStore)], deadlines: Deadlines) -> ShardedStore {
        let mut merged = ShardedStore::new();
        let store = merged.store();
        // A staged state is a set of RocksDB rows that readers cannot see until it is installed.
        let merged_state = store.create_staged_state();
        for &(group, source) in sources {
            let mut export = source.store().export(group).unwrap();
            let (range, position) = (export.key_range().clone(), export.applied());
            let is_merge_target = group == GROUP;
            // Each source is first installed as a group of its own. Its staged state shares the
            // RocksDB key prefix for client data with `merged_state`, so the data ends up there.
            let shard_state = store
                .stage_shard_for_merge(&merged_state, &range, is_merge_target)
                .unwrap();
            store
                .stage_rows(&shard_state, &collect_rows(&mut export))
                .unwrap();
            store.install_staged_state(group, &shard_state, range, position);
        }
        store.merge_shards(GROUP, &merged_state, deadlines).unwrap();
        let log = GroupLog::starting_after(GROUP, store.applied(GROUP));
        merged.logs.insert(GROUP, log);
        merged
    }

    pub fn log(&mut self, group: u32) -> &mut GroupLog {
        self.logs.get_mut(&group).expect("a group")
    }

    pub fn apply(&mut self, group: u32, batch: Batch) -> Reply {
        self.log(group).append(&[batch]);
        self.apply_pending_records(group).pop().expect("a reply")
    }

    /// Applies the rest of the group's log, and returns the replies to all batches in it.
    pub fn apply_pending_records(&mut self, group: u32) -> Vec<Reply> {
        let log = &self.logs[&group];
        let mut output = Vec::new();
        // One call of `Store::apply` stops early after a split, or when it has done too much work.
        loop {
            let applied_count = self
                .store()
                .applied(group)
                .index
                .saturating_sub(log.base_index);
            let pending = log.records[applied_count as usize..].concat();
            if pending.is_empty() {
                break;
            }
            let records = &mut parse_records(&pending);
            self.store()
                .apply(group, records, WITH_REPLIES, &mut output)
                .unwrap();
        }
        let records = decode_apply_output(&output).into_iter();
        records.flat_map(|(_index, replies)| replies).collect()
    }

    /// Moves the keys from `key` upwards to the group `child`. Returns `None` if no child was
    /// created: the split is invalid, or `child` already exists or was removed.
    pub fn split(&mut self, parent: u32, child: u32, key: &[u8]) -> Option<SplitChild> {
        self.apply_encoded_split(parent, &split_at(key, child).encode())
    }

    pub fn apply_encoded_split(&mut self, parent: u32, payload: &[u8]) -> Option<SplitChild> {
        self.log(parent)
            .append_without_commands(KIND_SPLIT, payload);
        self.apply_pending_records(parent);
        self.create_log_for_new_child()
    }

    /// Returns the group that the last split has created, if any, and gives it an empty log.
    pub fn create_log_for_new_child(&mut self) -> Option<SplitChild> {
        let mut children = self.store().take_split_children();
        assert!(children.len() <= 1);
        let child = children.pop()?;
        let log = GroupLog::starting_after(child.group, child.applied);
        self.logs.entry(child.group).or_insert(log);
        Some(child)
    }

    pub fn flush(&self) {
        self.store().flush().unwrap();
    }

    /// Reopens the store, which loses all changes since the last flush, and replays the logs.
    pub fn crash_and_replay(&mut self) {
        drop(self.store.take());
        self.store = Some(open_in_memory(&self.disk, StoreOptions::default()));
        let mut unreplayed_groups: Vec<u32> = self.logs.keys().copied().collect();
        while !unreplayed_groups.is_empty() {
            // The crash undoes an unflushed split, so a child may have to wait for its parent.
            let exists = |&group: &u32| group == GROUP || self.key_range_of(group).is_some();
            let next = unreplayed_groups
                .iter()
                .position(exists)
                .expect("a split recreates each lost group");
            self.apply_pending_records(unreplayed_groups.remove(next));
        }
        // The store lists the children that the replay has recreated. They already have logs here,
        // so the list is discarded.
        self.store().take_split_children();
    }

    pub fn read(&self, group: u32, keys: &[&[u8]]) -> Result<Vec<Option<Entry>>, StoreError> {
        let snapshot = self.store().read_snapshot(group).unwrap();
        let result = self.read_encoded_in_snapshot(&snapshot, &encode_read_request(keys))?;
        Ok(result.entries)
    }

    pub fn value(&self, group: u32, key: &[u8]) -> Option<Vec<u8>> {
        self.read(group, &[key]).unwrap().remove(0)?.value
    }

    /// Returns the group's keys with their values, up to one page of a scan (1,000 keys).
    pub fn entries(&self, group: u32) -> Vec<Entry> {
        let range = self.key_range_of(group).expect("a group");
        let whole_range = ScanRequest {
            first: range.start,
            end: range.end,
            // A `system` range holds the cluster's own metadata instead of client keys.
            is_for_cluster_metadata: range.system,
            ..ScanRequest::default()
        };
        self.scan_group(group, &whole_range).unwrap().entries
    }

    pub fn keys(&self, group: u32) -> Vec<String> {
        self.entries(group).iter().map(Entry::key_text).collect()
    }
}

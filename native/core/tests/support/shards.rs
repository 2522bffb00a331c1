//! A test store (the RocksDB state machine) with several Raft groups, one per shard. Each group has
//! its own in-memory log of *records*, which are encoded log entries. A `Batch` holds the commands
//! of one client request.

use std::collections::BTreeMap;

use eraft_core::record::KIND_SPLIT;
use eraft_core::store::{
    AppliedPosition, Deadlines, MemoryDisk, SplitChild, Store, StoreError, StoreOptions,
};

use super::batches::{
    Batch, Entry, GROUP, LogBuilder, Reply, ScanRequest, decode_replies, encode_read_batch,
    parse_records, split_at,
};
pub use super::store_helpers::StoreHelpers;
use super::store_helpers::{WITH_RESULTS, collect_rows};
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

    /// Merges groups from several stores into the `GROUP` of a new store, as the restore of a
    /// backup does. `sources` must be in key order. `deadlines` says whether a key with a TTL keeps
    /// its expiry time or its remaining time.
    pub fn merge(sources: &[(u32, &ShardedStore)], deadlines: Deadlines) -> ShardedStore {
        let mut merged = ShardedStore::new();
        let store = merged.store();
        // A staged state is a set of RocksDB rows that readers cannot see until it is installed.
        let merged_state = store.create_staged_state();
        for &(group, source) in sources {
            let mut export = source.store().export(group).unwrap();
            let (range, position) = (export.key_range().clone(), export.applied());
            let is_merge_target = group == GROUP;
            // The client keys that are added to `part` also become keys of `merged_state`.
            let part = store
                .stage_shard_for_merge(&merged_state, &range, is_merge_target)
                .unwrap();
            store.stage_rows(&part, &collect_rows(&mut export)).unwrap();
            store.install(group, &part, range, position);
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

    pub fn apply_pending_records(&mut self, group: u32) -> Vec<Reply> {
        let log = &self.logs[&group];
        let mut output = Vec::new();
        // One call of `Store::apply` may stop before the last record.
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
                .apply(group, records, WITH_RESULTS, &mut output)
                .unwrap();
        }
        let records = decode_replies(&output).into_iter();
        records.flat_map(|(_index, replies)| replies).collect()
    }

    /// Moves the keys from `key` upwards to the group `child`. Returns the child, if it was
    /// created.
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
        let mut waiting: Vec<u32> = self.logs.keys().copied().collect();
        while !waiting.is_empty() {
            // A lost child exists again only after its parent has replayed the split.
            let exists = |&group: &u32| group == GROUP || self.key_range_of(group).is_some();
            let next = waiting
                .iter()
                .position(exists)
                .expect("a split recreates each lost group");
            self.apply_pending_records(waiting.remove(next));
        }
        // The store lists the children that the replay has recreated. They already have logs here,
        // so the list is discarded.
        self.store().take_split_children();
    }

    pub fn read(&self, group: u32, keys: &[&[u8]]) -> Result<Vec<Option<Entry>>, StoreError> {
        let snapshot = self.store().read_snapshot(group).unwrap();
        let result = self.read_encoded_in_snapshot(&snapshot, &encode_read_batch(keys))?;
        Ok(result.entries)
    }

    pub fn value(&self, group: u32, key: &[u8]) -> Option<Vec<u8>> {
        self.read(group, &[key]).unwrap().remove(0)?.value
    }

    pub fn entries(&self, group: u32) -> Vec<Entry> {
        let range = self.key_range_of(group).expect("a group");
        let whole_range = ScanRequest {
            first: range.start,
            end: range.end,
            is_for_cluster_metadata: range.system,
            ..ScanRequest::default()
        };
        self.scan_group(group, &whole_range).unwrap().entries
    }

    pub fn keys(&self, group: u32) -> Vec<String> {
        self.entries(group).iter().map(Entry::key_text).collect()
    }
}

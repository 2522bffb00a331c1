//! A test store with several Raft groups, one per shard. Each group has its own in-memory log of
//! records. `GROUP` is the id of the initial group.

use std::collections::BTreeMap;
use std::path::Path;

use eraft_core::record::KIND_SPLIT;
use eraft_core::store::{
    AppliedPosition, Deadlines, MemoryDisk, SplitChild, Store, StoreError, StoreOptions,
};

use super::batches::{
    Batch, Entry as KeyValue, GROUP, LogBuilder, Reply, ScanRequest, decode_apply_output,
    encode_read_request, parse_records, split_at,
};
pub use super::store_helpers::StoreHelpers;
use super::store_helpers::{WITH_REPLIES, collect_rows};
use super::stores::{IDENTITY, open_in_memory};

#[derive(Default)]
pub struct GroupLog {
    /// The index before the first of `records`.
    base_index: u64,
    pub builder: LogBuilder,
    pub records: Vec<Vec<u8>>,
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

    /// Like `new`, with real files and background compactions. `crash_and_replay` is not supported.
    pub fn on_real_disk(dir: &Path) -> ShardedStore {
        ShardedStore {
            store: Some(Store::open(dir, IDENTITY, StoreOptions::default()).unwrap()),
            ..ShardedStore::new()
        }
    }

    /// Like `new`. `crash_and_replay` does not keep the options.
    pub fn with_options(mut options: StoreOptions) -> ShardedStore {
        let disk = MemoryDisk::new().unwrap();
        options.memory_disk = Some(disk.clone());
        ShardedStore {
            store: Some(Store::open(Path::new("/store"), IDENTITY, options).unwrap()),
            disk,
            logs: BTreeMap::from([(GROUP, GroupLog::default())]),
        }
    }

    pub fn install_snapshot_from(&self, source: &ShardedStore, group: u32) {
        let mut export = source.store().export(group).unwrap();
        let staged = self.store().create_staged_state();
        self.stage_rows(&staged, &collect_rows(&mut export))
            .unwrap();
        self.install_staged_state(group, &staged, export.key_range().clone(), export.applied());
    }

    /// Returns a new store in which `GROUP` has the keys of all `sources`, as after the restore of
    /// a backup. Each source is a group and the store to copy it from, in the order of key ranges.
    /// `deadlines` says whether a key with a TTL keeps its expiry time or its remaining time.
    pub fn merge(sources: &[(u32, &ShardedStore)], deadlines: Deadlines) -> ShardedStore {
        let mut merged = ShardedStore::new();
        let store = merged.store();
        // A staged state is a set of RocksDB rows that readers cannot see until it is installed.
        let merged_state = store.create_staged_state();
        for (i, &(group, source)) in sources.iter().enumerate() {
            let export = source.store().export(group).unwrap();
            let (mut range, position) = (export.key_range().clone(), export.applied());
            // As in an unsafe recovery, a shard that has missed a split supplies only its own keys.
            if let Some((next_group, next)) = sources.get(i + 1) {
                range.end = next
                    .store()
                    .key_range_and_size(*next_group)
                    .unwrap()
                    .0
                    .start;
            }
            let mut export = export.within(&range);
            let remains_after_merge = group == GROUP;
            // Copies the source into a temporary group. The client keys that are added to
            // `shard_state` also appear in `merged_state`, because the two share a key prefix.
            let shard_state =
                store.stage_shard_for_merge(&merged_state, &range, remains_after_merge);
            store
                .stage_rows(&shard_state, &collect_rows(&mut export))
                .unwrap();
            store.install_staged_state(group, &shard_state, range, position);
        }
        // Installs `merged_state` as the state of `GROUP`, and deletes the other groups.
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
            // This is 0, and so may be below `base_index`, if the store has no state for the group.
            let applied_index = self.store().applied(group).index;
            let applied_count = applied_index.saturating_sub(log.base_index);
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

    /// Returns the group that the last split has created, if any. Gives it an empty log, unless it
    /// already has a log in `logs`.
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

    /// Reopens the store and replays the logs. RocksDB's own WAL is off, so reopening loses all
    /// changes since the last flush.
    pub fn crash_and_replay(&mut self) {
        drop(self.store.take());
        self.store = Some(open_in_memory(&self.disk, StoreOptions::default()));
        let mut unreplayed_groups: Vec<u32> = self.logs.keys().copied().collect();
        while !unreplayed_groups.is_empty() {
            // The crash undoes an unflushed split, so a child may have to wait for its parent.
            // `GROUP` has no parent, and can be replayed even into an empty store.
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

    pub fn read(&self, group: u32, keys: &[&[u8]]) -> Result<Vec<Option<KeyValue>>, StoreError> {
        let rocksdb_snapshot = self.store().read_snapshot(group).unwrap();
        let result =
            self.read_encoded_in_snapshot(&rocksdb_snapshot, &encode_read_request(keys))?;
        Ok(result.entries)
    }

    pub fn value(&self, group: u32, key: &[u8]) -> Option<Vec<u8>> {
        let found = self.read(group, &[key]).unwrap().remove(0);
        found.and_then(|key_value| key_value.value)
    }

    /// Returns the group's keys with their values, up to one page of a scan (1,000 keys).
    pub fn entries(&self, group: u32) -> Vec<KeyValue> {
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
        self.entries(group).iter().map(KeyValue::key_text).collect()
    }
}

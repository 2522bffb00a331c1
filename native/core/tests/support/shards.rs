//! A test store (the RocksDB state machine) with several Raft groups, one per shard. Each group has
//! its own in-memory log of *records*, which are encoded log entries.

use std::collections::BTreeMap;
use std::path::Path;

use eraft_core::command::Split;
use eraft_core::record::KIND_SPLIT;
use eraft_core::store::{MemoryDisk, ReadTier, SplitChild, Store, StoreError, StoreLimits};

use super::batches::{
    Batch, Entry, GROUP, LogBuilder, Page, Reply, ScanRequest, decode_read_result, decode_replies,
    decode_scan_page, encode_read_batch, parse_records,
};
use super::stores::{IDENTITY, PATH, WITH_RESULTS, options};

/// The log of one group. `records` holds the entries after index `base`.
pub struct GroupLog {
    pub base: u64,
    /// Encodes new records, and numbers them consecutively.
    pub builder: LogBuilder,
    pub records: Vec<Vec<u8>>,
}

pub struct ShardedStore {
    pub disk: MemoryDisk,
    pub store: Option<Store>,
    pub logs: BTreeMap<u32, GroupLog>,
}

impl ShardedStore {
    pub fn new() -> ShardedStore {
        let disk = MemoryDisk::new().unwrap();
        let group_log = GroupLog {
            base: 0,
            builder: LogBuilder::default(),
            records: Vec::new(),
        };
        let mut shards = ShardedStore {
            disk,
            store: None,
            logs: BTreeMap::from([(GROUP, group_log)]),
        };
        shards.open();
        shards
    }

    fn open(&mut self) {
        let options = options(&self.disk, StoreLimits::default());
        self.store = Some(Store::open(Path::new(PATH), IDENTITY, options).unwrap());
    }

    pub fn store(&self) -> &Store {
        self.store.as_ref().unwrap()
    }

    /// Applies one record with these batches, and returns their replies.
    pub fn apply(&mut self, group: u32, batches: &[Batch]) -> Vec<Reply> {
        let group_log = self.logs.get_mut(&group).expect("a group");
        let record = group_log.builder.record(batches);
        group_log.records.push(record);
        let (_index, replies) = self.catch_up(group).pop().expect("one record");
        replies
    }

    pub fn apply_one(&mut self, group: u32, batch: Batch) -> Reply {
        self.apply(group, &[batch]).pop().unwrap()
    }

    /// Applies a split that moves the keys from `key` on to the new group `child_id`. Returns the
    /// child groups that it created.
    pub fn split(&mut self, group: u32, child_id: u32, key: &[u8]) -> Vec<SplitChild> {
        let split = Split {
            group: child_id,
            key: key.to_vec(),
            // The child's Raft configuration, which the store treats as opaque bytes.
            conf: b"members".to_vec(),
        };
        self.split_with_payload(group, &split.encode())
    }

    /// Like `split`, but takes the encoded split, which may be invalid.
    pub fn split_with_payload(&mut self, group: u32, payload: &[u8]) -> Vec<SplitChild> {
        let group_log = self.logs.get_mut(&group).expect("a group");
        // A split record holds no client commands.
        let record = group_log
            .builder
            .raw_record(KIND_SPLIT, payload, /* command count */ 0);
        group_log.records.push(record);
        self.catch_up(group);
        self.adopt_children()
    }

    /// Creates a log for each group that a split has created since the last call, and returns those
    /// groups.
    pub fn adopt_children(&mut self) -> Vec<SplitChild> {
        let children = self.store().take_split_children();
        for child in &children {
            // A child's log indexes continue from the split entry. So do its revisions, which
            // number the client commands.
            let log = LogBuilder {
                group: child.group,
                index: child.applied.index,
                term: child.applied.term,
                next_revision: child.applied.revision + 1,
            };
            let group_log = GroupLog {
                base: log.index,
                builder: log,
                records: Vec::new(),
            };
            // A child that was lost in a crash is created again by replay, and keeps its log.
            self.logs.entry(child.group).or_insert(group_log);
        }
        children
    }

    /// Applies all unapplied records of the group, and returns each one's log index and replies.
    pub fn catch_up(&mut self, group: u32) -> Vec<(u64, Vec<Reply>)> {
        let group_log = &self.logs[&group];
        let mut results = Vec::new();
        loop {
            let applied = self.store().applied(group).index.max(group_log.base);
            let bytes = group_log.records[(applied - group_log.base) as usize..].concat();
            if bytes.is_empty() {
                return decode_replies(&results);
            }
            let records = &mut parse_records(&bytes);
            let store = self.store();
            store
                .apply(group, records, WITH_RESULTS, &mut results)
                .unwrap();
        }
    }

    /// Simulates a crash: unflushed state is lost and replayed from the logs. A child whose state
    /// was lost is replayed after the split that creates it.
    pub fn crash(&mut self) {
        drop(self.store.take());
        self.open();
        let mut waiting: Vec<u32> = self.logs.keys().copied().collect();
        while !waiting.is_empty() {
            let before = waiting.len();
            waiting.retain(|group| {
                // Only the initial group has a log that starts at 0. A child exists once the store
                // has a key range for it.
                let exists =
                    self.logs[group].base == 0 || self.store().key_range_and_size(*group).is_some();
                if exists {
                    self.catch_up(*group);
                }
                !exists
            });
            assert!(
                waiting.len() < before,
                "no split recreates the groups {waiting:?}"
            );
        }
        // Discards the children that the replay created again. They already have logs.
        self.store().take_split_children();
    }

    pub fn read(&self, group: u32, keys: &[&[u8]]) -> Result<Vec<Option<Entry>>, StoreError> {
        let mut out = Vec::new();
        let snapshot = self.store().read_snapshot(group).unwrap();
        // `ReadTier::All` lets the read go to disk, and not only to RocksDB's caches.
        let batch = encode_read_batch(keys, /* omit_values */ false);
        self.store()
            .read(&snapshot, &batch, ReadTier::All, &mut out)?;
        let (_revision, entries) = decode_read_result(&out);
        Ok(entries)
    }

    pub fn value(&self, group: u32, key: &[u8]) -> Option<Vec<u8>> {
        let entry = self.read(group, &[key]).unwrap().remove(0);
        entry.and_then(|entry| entry.value)
    }

    pub fn scan(&self, group: u32, scan: &ScanRequest) -> Result<Page, StoreError> {
        let mut out = Vec::new();
        // The time only serves to expire the snapshot that a scan keeps between its pages.
        self.store()
            .scan(group, &scan.encode(), /* now_ms */ 0, &mut out)?;
        Ok(decode_scan_page(&out))
    }

    /// Returns all entries of the group, as (key, revision, value).
    pub fn entries(&self, group: u32) -> Vec<(Vec<u8>, u64, Vec<u8>)> {
        // Scans exactly the group's key range, because a scan beyond it is rejected.
        let (key_range, _) = self.store().key_range_and_size(group).expect("a group");
        let page = self.scan(
            group,
            &ScanRequest {
                first: key_range.start,
                end: key_range.end,
                // Whether the group holds cluster metadata instead of client keys.
                system: key_range.system,
                ..ScanRequest::default()
            },
        );
        let entries = page.unwrap().entries.into_iter();
        entries
            .map(|entry| (entry.key, entry.revision, entry.value.unwrap()))
            .collect()
    }
}

//! Gives read-only Redis commands access to the keys of a read snapshot, outside the Raft log.

use std::ops::Range;

use eraft_redis::{Entry, Event, KeyAccess, RedisError, RedisResult, ReplyWindow, ValueType};

use super::acl_scope::AclScope;
use super::execution::{KEY_COST, PAGE_COST};
use crate::store::StoreError;
use crate::store::db::keys::{data_prefix, is_valid_key, page_prefix, push_page_key};
use crate::store::db::row_cache::RowCache;
use crate::store::db::value::StoredValue;
use crate::store::read::read_snapshot::ReadSnapshot;

/// The distance between the results of `random_seed`. They only have to differ: each request
/// brings a random first seed, and the commands scramble the results.
const SEED_STEP: u64 = 1 << 40;
/// Holds most row keys without growing.
const ROW_KEY_CAPACITY: usize = 64;

/// Where rows are read from.
#[derive(Clone, Copy)]
pub(in crate::store) enum RowSource<'s> {
    /// The row cache and RocksDB's memory. With a `log_time_horizon`, a key that expires by then
    /// counts as a miss.
    Memory {
        cache: &'s RowCache,
        log_time_horizon: Option<u64>,
    },
    /// RocksDB, which may access the disk.
    Disk,
}

/// The keys that a command may read.
#[derive(Clone, Copy)]
pub(super) enum KeyScope<'s> {
    /// The keys of the shard that are within a user's rights and not locked.
    Shard(AclScope<'s>),
    /// One key, which a scan has checked. Every key that the command names stands for it.
    Only(&'s [u8]),
}

/// Why a command was stopped before it had a reply.
pub(super) enum Interruption {
    /// `RowSource::Memory` lacks a row, or a key expires by its horizon.
    Miss,
    OverBudget,
    /// The command uses a locked key or a key of another shard, lists keys, calls TIME, or writes.
    NeedsLog,
    Failed(StoreError),
}

pub(super) struct SnapshotKeys<'s> {
    snapshot: &'s ReadSnapshot,
    source: RowSource<'s>,
    scope: KeyScope<'s>,
    /// The time from which remaining TTLs are computed. It may be later than the snapshot's.
    pub ttl_time: u64,
    pub seed: u64,
    pub window: Option<ReplyWindow>,
    pub cost: usize,
    pub cost_max: usize,
    pub interruption: Option<Interruption>,
    /// True if a key was read that is live in the snapshot, but has expired by `ttl_time`.
    pub has_read_overdue_key: bool,
    /// The RocksDB key and the value of the row that was read last. An absent row is empty.
    row_key: Vec<u8>,
    row: Vec<u8>,
}

impl<'s> SnapshotKeys<'s> {
    pub fn new(
        snapshot: &'s ReadSnapshot,
        source: RowSource<'s>,
        scope: KeyScope<'s>,
        cost_max: usize,
    ) -> Self {
        SnapshotKeys {
            snapshot,
            source,
            scope,
            ttl_time: snapshot.applied().clock().ttl_time(),
            seed: 0,
            window: None,
            cost: 0,
            cost_max,
            interruption: None,
            has_read_overdue_key: false,
            row_key: Vec::with_capacity(ROW_KEY_CAPACITY),
            row: Vec::new(),
        }
    }

    /// A script cannot catch the returned error, and no client sees its text.
    fn interrupt(&mut self, reason: Interruption) -> RedisError {
        self.interruption.get_or_insert(reason);
        RedisError::Abort("ERR the read was interrupted")
    }

    fn needs_log<T>(&mut self) -> RedisResult<T> {
        Err(self.interrupt(Interruption::NeedsLog))
    }

    /// Reads the row of `key`, or one of its pages, into `self.row`.
    fn load(&mut self, key: &[u8], page: Option<u64>) -> RedisResult<()> {
        let key = match self.scope {
            KeyScope::Shard(_) => key,
            KeyScope::Only(only) => only,
        };
        let keyspace = self.snapshot.descriptor().data_keyspace.id();
        self.row_key.clear();
        self.row.clear();
        if let Some(number) = page {
            self.row_key.extend(page_prefix(keyspace));
            push_page_key(&mut self.row_key, key, number);
        } else {
            self.row_key.extend(data_prefix(keyspace));
            self.row_key.extend_from_slice(key);
        }
        if let Some(pending) = self.snapshot.pending_row(&self.row_key) {
            self.row.extend_from_slice(pending.unwrap_or_default());
            return Ok(());
        }
        let loaded = match self.source {
            RowSource::Memory { cache, .. } => self.load_from_memory(cache),
            RowSource::Disk => self.load_from_disk().map_err(Interruption::Failed),
        };
        loaded.map_err(|reason| self.interrupt(reason))
    }

    fn load_from_disk(&mut self) -> Result<(), StoreError> {
        let options = self.snapshot.disk_options();
        let row = self.snapshot.database().get(&self.row_key, options)?;
        self.row
            .extend_from_slice(row.as_deref().unwrap_or_default());
        Ok(())
    }

    fn load_from_memory(&mut self, cache: &RowCache) -> Result<(), Interruption> {
        let (snapshot, key) = (self.snapshot, &self.row_key[..]);
        let (hash, sequence) = (cache.hash(key), snapshot.sequence_number());
        if let Some(cache) = cache.try_read()
            && let Some(row) = cache.find(key, hash, sequence)
        {
            self.row.extend_from_slice(row);
            return Ok(());
        }
        if snapshot.database().has_injected_damage(key) {
            return Err(Interruption::Miss);
        }
        let found = snapshot.get_cached(key);
        if let Some(row) = found
            .map_err(Interruption::Failed)?
            .ok_or(Interruption::Miss)?
        {
            self.row.extend_from_slice(&row);
            cache.try_insert(key, hash, sequence, &row);
        }
        Ok(())
    }

    fn loaded_entry(&mut self) -> Result<Option<Entry>, Interruption> {
        if self.row.is_empty() {
            return Ok(None);
        }
        let clock = self.snapshot.applied().clock();
        let stored = StoredValue::parse_if_live(&self.row, clock);
        let Some(stored) = stored.map_err(Interruption::Failed)? else {
            return Ok(None);
        };
        if let RowSource::Memory {
            log_time_horizon: Some(horizon),
            ..
        } = self.source
            && clock.at_log_time(horizon).has_passed(stored.expiry)
        {
            return Err(Interruption::Miss);
        }
        // Only a log entry makes a key expire. One that is overdue until then has 1 ms left.
        let deadline = clock.deadline(stored.expiry);
        self.has_read_overdue_key |= deadline.is_some_and(|deadline| deadline <= self.ttl_time);
        Ok(Some(Entry {
            value_type: stored.value_type,
            value: stored.bytes.to_vec(),
            revision: stored.revision,
            expires: deadline.map(|deadline| deadline.max(self.ttl_time + 1)),
        }))
    }
}

impl KeyAccess for SnapshotKeys<'_> {
    fn get(&mut self, key: &[u8]) -> RedisResult<Option<Entry>> {
        self.charge(KEY_COST)?;
        if let KeyScope::Shard(readable) = self.scope {
            if !is_valid_key(key) {
                return Ok(None);
            }
            readable.check(key)?;
            if !self.snapshot.descriptor().is_readable(key) {
                return self.needs_log();
            }
        }
        self.load(key, /* page */ None)?;
        self.charge(self.row.len())?;
        self.loaded_entry().map_err(|reason| self.interrupt(reason))
    }

    fn page(&mut self, key: &[u8], number: u64) -> RedisResult<&[u8]> {
        self.load(key, Some(number))?;
        // The same cost as in the log (see `RedisExecutor::page`).
        self.charge(PAGE_COST + 2 * key.len() + self.row.len() / 2)?;
        Ok(&self.row)
    }

    fn charge(&mut self, cost: usize) -> RedisResult<()> {
        self.cost = self.cost.saturating_add(cost);
        match self.cost <= self.cost_max {
            true => Ok(()),
            false => Err(self.interrupt(Interruption::OverBudget)),
        }
    }

    fn reply_window(&self) -> Option<ReplyWindow> {
        self.window
    }

    fn now(&self) -> u64 {
        self.ttl_time
    }

    /// Each reading must exceed the previous one, which the shard stores (`redis/script_clock.rs`).
    fn next_time_us(&mut self) -> RedisResult<u64> {
        self.needs_log()
    }

    fn random_seed(&mut self) -> u64 {
        self.seed = self.seed.wrapping_add(SEED_STEP);
        self.seed
    }

    fn list(&mut self, _: &[u8]) -> RedisResult<Vec<Vec<u8>>> {
        self.needs_log()
    }

    fn put(&mut self, _: &[u8], _: &[u8], _: Option<u64>, _: Event) -> RedisResult<()> {
        self.needs_log()
    }

    fn put_collection(
        &mut self,
        _: &[u8],
        _: ValueType,
        _: &[u8],
        _: Option<u64>,
        _: Event,
    ) -> RedisResult<()> {
        self.needs_log()
    }

    fn put_page(&mut self, _: &[u8], _: u64, _: &[u8]) -> RedisResult<()> {
        self.needs_log()
    }

    fn splice_page(&mut self, _: &[u8], _: u64, _: Range<usize>, _: &[u8]) -> RedisResult<()> {
        self.needs_log()
    }

    fn delete(&mut self, _: &[u8], _: Event) -> RedisResult<()> {
        self.needs_log()
    }

    fn set_expiry(&mut self, _: &[u8], _: Option<u64>, _: Event) -> RedisResult<()> {
        self.needs_log()
    }

    fn publish(&mut self, _: &[u8], _: &[u8]) -> RedisResult<()> {
        self.needs_log()
    }
}

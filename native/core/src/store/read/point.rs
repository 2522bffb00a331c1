//! Point reads (gets) from one read snapshot. A caller on a latency-sensitive thread can restrict a
//! read to memory, and repeat it on another thread if it misses.
//!
//! TTLs are checked against the time of the last applied log entry.

use std::sync::Arc;

use super::cross_shard_snapshots::CrossShardSnapshots;
use crate::command::{ReadRequest, RedisReads, parse_read};
use crate::store::db::keys::{PREFIX_BYTES, data_prefix};
use crate::store::db::large_rows::RowHead;
use crate::store::db::row_cache::RowCache;
use crate::store::db::value::StoredValue;
use crate::store::encode::{ReadResultWriter, WrittenEntry};
use crate::store::expiry::clock::ExpiryClock;
use crate::store::keyed_hash::KeyedHashMap;
use crate::store::redis::reads::read_replies;
use crate::store::redis::snapshot_keys::RowSource;
use crate::store::shard::descriptor::RangeDescriptor;
use crate::store::shard::published::PublishedGroups;
use crate::store::{AppliedPosition, ReadSnapshot, StoreError};

/// The number of keys per `MultiGet`. RocksDB probes their filters and blocks together, and pins at
/// most this many values.
const MULTI_GET_KEYS: usize = 32;
/// The number of keys whose entries in the row cache are loaded into the CPU cache together.
const PREFETCH_KEYS: usize = 32;
/// A Redis read prefetches only once, before its first command, and so takes more keys.
const REDIS_PREFETCH_KEYS: usize = 4 * PREFETCH_KEYS;
/// A value of at least this size is fetched only once per request, even if its key is repeated.
const LARGE_VALUE_BYTES: usize = 4 * 1024;
/// Values that no longer fit into a response are still fetched, so that the response can report
/// their lengths. Once the request has fetched this many bytes, the remaining keys are not read,
/// and the client requests them again.
const FETCH_BYTES_MAX: usize = 32 * 1024 * 1024;
/// `is_readable_under_lease` gives up after it has examined this many bytes of values.
const EXPIRY_CHECK_BYTES_MAX: usize = 256 * 1024;

/// Precedes a value from `PointReader::get_cached_if`: the revision, and the log time at which the
/// key expires, or zero if it has no TTL. Each is a little-endian u64.
pub const CACHED_HEADER_BYTES: usize = 16;

/// The result of `PointReader::get_cached_if`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CachedRead {
    Found,
    Absent,
    /// The caller must fall back to `PointReader::read`.
    Miss,
}

/// What a read under a lease requires (see `engine/leases.rs`). The default requires nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadCondition {
    pub applied_index_min: u64,
    /// A key that exists must not expire by this log time.
    pub log_time_horizon: u64,
}

pub struct PointReader {
    pub(in crate::store) published: Arc<PublishedGroups>,
    pub(in crate::store) row_cache: Arc<RowCache>,
    pub(in crate::store) cross_shard: Arc<CrossShardSnapshots>,
}

impl PointReader {
    /// Handles an encoded `ReadBatch` and appends a `ReadResult` to `out`. May read from disk.
    /// Values that would exceed the size limit of a response are omitted and flagged.
    ///
    /// Fails with `InvalidRequest` if the batch is malformed, and with `WrongShard` if another
    /// group serves its keys.
    pub fn read(
        &self,
        snapshot: &ReadSnapshot,
        batch: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let request = parse_read(batch)?;
        let snapshot = &*self.cross_shard.select(&request, snapshot)?;
        let start = out.len();
        let result = match request.redis {
            Some(reads) => {
                // A read that may block has no budget to reduce, and always completes.
                read_replies(snapshot, RowSource::Disk, &request, reads, &mut 0, out).map(drop)
            }
            None => read_from_disk(snapshot, &self.row_cache, &request, out),
        };
        result.inspect_err(|_| out.truncate(start))
    }

    /// Like `read`, but does no I/O. Returns false and appends nothing if a key is not cached, or
    /// the values exceed `budget_bytes`. The budget is reduced by the bytes examined, even if the
    /// read does not complete.
    pub fn read_cached_within(
        &self,
        snapshot: &ReadSnapshot,
        batch: &[u8],
        budget_bytes: &mut usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, StoreError> {
        let request = parse_read(batch)?;
        let snapshot = &*self.cross_shard.select(&request, snapshot)?;
        self.read_cached_if(snapshot, &request, None, budget_bytes, out)
    }

    /// Like `read_cached_within`, but also returns false if `condition` does not hold.
    pub fn read_cached_if(
        &self,
        snapshot: &ReadSnapshot,
        request: &ReadRequest<'_>,
        condition: Option<ReadCondition>,
        budget_bytes: &mut usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, StoreError> {
        if condition.is_some_and(|condition| snapshot.applied().index < condition.applied_index_min)
        {
            return Ok(false);
        }
        let horizon = condition.map(|condition| condition.log_time_horizon);
        let start = out.len();
        let result = match request.redis {
            Some(reads) => {
                self.read_redis_cached(snapshot, request, reads, horizon, budget_bytes, out)
            }
            None => {
                let response = ReadResponse::new(snapshot, &self.row_cache, request, out);
                read_from_memory(response, &self.row_cache, request, horizon, budget_bytes)
            }
        };
        if !matches!(result, Ok(true)) {
            out.truncate(start);
        }
        result
    }

    fn read_redis_cached(
        &self,
        snapshot: &ReadSnapshot,
        request: &ReadRequest<'_>,
        reads: RedisReads<'_>,
        log_time_horizon: Option<u64>,
        budget_bytes: &mut usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, StoreError> {
        if request.count() > 1
            && let Some(cache) = self.row_cache.try_read()
        {
            let mut row_key = row_key(snapshot.descriptor(), &[]);
            let hash = |key| self.row_cache.hash(replace_client_key(&mut row_key, key));
            cache.prefetch(
                &request
                    .keys()
                    .take(REDIS_PREFETCH_KEYS)
                    .map(hash)
                    .collect::<Vec<_>>(),
            );
        }
        let source = RowSource::Memory {
            cache: &self.row_cache,
            log_time_horizon,
        };
        read_replies(snapshot, source, request, reads, budget_bytes, out)
    }

    /// Returns true if the group serves all keys of the request, and none is locked or expires by
    /// the condition's horizon. `earliest_expiry` comes from `Store::earliest_expiry`. Does no
    /// I/O, and returns false if it cannot tell.
    pub fn is_readable_under_lease(
        &self,
        group: u32,
        request: &ReadRequest<'_>,
        condition: ReadCondition,
        earliest_expiry: Option<u64>,
    ) -> bool {
        if earliest_expiry.is_none_or(|expiry| expiry > condition.log_time_horizon) {
            let descriptor = self.published.descriptor(group);
            return descriptor
                .is_some_and(|descriptor| request.keys().all(|key| descriptor.is_readable(key)));
        }
        let mut values = Vec::new();
        request.keys().all(|key| {
            values.len() <= EXPIRY_CHECK_BYTES_MAX
                && self
                    .get_cached_if(group, key, condition, &mut values)
                    .is_ok_and(|read| read != CachedRead::Miss)
        })
    }

    /// Appends a header (`CACHED_HEADER_BYTES`) and the current value of `key` to `out`, reading
    /// only from memory. Returns `Miss` if the key is not in memory, is in another shard, is locked
    /// or is a collection, and if `condition` does not hold.
    pub fn get_cached_if(
        &self,
        group: u32,
        key: &[u8],
        condition: ReadCondition,
        out: &mut Vec<u8>,
    ) -> Result<CachedRead, StoreError> {
        if let Some(found) = self.get_from_row_cache(group, key, condition, out)? {
            return Ok(found);
        }
        // The row cache missed, so take a new snapshot and try RocksDB's memtables and block cache.
        let snapshot = self.published.snapshot(group).ok();
        let Some(snapshot) = snapshot.filter(|snapshot| snapshot.descriptor().is_readable(key))
        else {
            return Ok(CachedRead::Miss);
        };
        let key = row_key(snapshot.descriptor(), key);
        let Some(row) = snapshot.get_cached(&key)? else {
            return Ok(CachedRead::Miss);
        };
        if let Some(row) = &row {
            let (hash, sequence) = (self.row_cache.hash(&key), snapshot.sequence_number());
            self.row_cache.try_insert(&key, hash, sequence, row);
        }
        append_cached_value(row.as_deref(), &snapshot.applied(), condition, out)
    }

    /// Reads `key` from the row cache. Returns `None` on a miss.
    ///
    /// SAFETY: this reads without a RocksDB snapshot, because creating and releasing one takes
    /// RocksDB's mutex twice.
    /// Claim:   the value is the one that a read snapshot created at this moment would see.
    /// Why:     `published` is the group state that readers see. Holding its lock keeps a new write
    ///          from starting, and the code checks that none is in progress. A snapshot would
    ///          therefore have this group state and RocksDB's latest sequence number. That number
    ///          is all that the row cache needs from a snapshot.
    /// Tested:  `tests/store/concurrent.rs`, cached reads during writes.
    fn get_from_row_cache(
        &self,
        group: u32,
        key: &[u8],
        condition: ReadCondition,
        out: &mut Vec<u8>,
    ) -> Result<Option<CachedRead>, StoreError> {
        let (key, applied, sequence) = {
            let groups = self.published.lock();
            let state = groups.group_with_state(group);
            let state = state.filter(|state| state.descriptor.is_readable(key));
            let Some(state) = state.filter(|_| groups.pending_write.is_none()) else {
                return Ok(None);
            };
            let sequence = self.published.latest_sequence_number();
            (row_key(&state.descriptor, key), state.applied, sequence)
        };
        let Some(cache) = self.row_cache.try_read() else {
            return Ok(None);
        };
        let row = cache.find(&key, self.row_cache.hash(&key), sequence);
        row.map(|row| append_cached_value(Some(row), &applied, condition, out))
            .transpose()
    }
}

/// Returns the RocksDB key of a client's key.
fn row_key(descriptor: &RangeDescriptor, key: &[u8]) -> Vec<u8> {
    [&data_prefix(descriptor.data_keyspace.id())[..], key].concat()
}

fn append_cached_value(
    row: Option<&[u8]>,
    applied: &AppliedPosition,
    condition: ReadCondition,
    out: &mut Vec<u8>,
) -> Result<CachedRead, StoreError> {
    if applied.index < condition.applied_index_min {
        return Ok(CachedRead::Miss);
    }
    let clock = applied.clock();
    let Some(stored) = row.map_or(Ok(None), |row| StoredValue::parse_if_live(row, clock))? else {
        return Ok(CachedRead::Absent);
    };
    // `clock` already includes all downtime: only a no-op entry adds downtime, and a read lease
    // raises `applied_index_min` to the index of each no-op entry (see `engine/leases.rs`).
    if clock
        .at_log_time(condition.log_time_horizon)
        .has_passed(stored.expiry)
    {
        return Ok(CachedRead::Miss);
    }
    // Only a `ReadResult` can report a type.
    if stored.is_collection() {
        return Ok(CachedRead::Miss);
    }
    let expires_at = clock.to_log_time(stored.expiry).unwrap_or_default();
    out.extend_from_slice(&stored.revision.to_le_bytes());
    out.extend_from_slice(&expires_at.to_le_bytes());
    out.extend_from_slice(stored.bytes);
    Ok(CachedRead::Found)
}

/// Reads all keys from memory. Returns false as soon as a value is not cached or exceeds the
/// budget, and if a key expires by `log_time_horizon`. Keys are read one by one, because RocksDB's
/// `MultiGet` ignores the read tier and may access the disk.
fn read_from_memory(
    mut response: ReadResponse<'_>,
    row_cache: &RowCache,
    request: &ReadRequest<'_>,
    log_time_horizon: Option<u64>,
    budget_bytes: &mut usize,
) -> Result<bool, StoreError> {
    let snapshot = response.snapshot;
    snapshot.check_read(request)?;
    let sequence = snapshot.sequence_number();
    response.horizon = log_time_horizon.map(|horizon| response.clock.at_log_time(horizon));
    let mut row_key = data_prefix(snapshot.descriptor().data_keyspace.id()).to_vec();
    let hashes: Vec<u64> = request
        .keys()
        .map(|key| row_cache.hash(replace_client_key(&mut row_key, key)))
        .collect();
    let mut cache = row_cache.try_read();
    for (index, (key, &hash)) in request.keys().zip(&hashes).enumerate() {
        let is_prefetch_due = index % PREFETCH_KEYS == 0;
        if is_prefetch_due && let Some(cache) = &cache {
            cache.prefetch(&hashes[index..hashes.len().min(index + PREFETCH_KEYS)]);
        }
        replace_client_key(&mut row_key, key);
        let cached = cache
            .as_ref()
            .and_then(|cache| cache.find(&row_key, hash, sequence));
        if cached.is_some_and(|value| try_spend(budget_bytes, value.len())) {
            response.add(key, cached)?;
            continue;
        }
        let is_over_budget = cached.is_some() || *budget_bytes == 0;
        if is_over_budget {
            return Ok(false);
        }
        let Some(found) = snapshot.get_cached(&row_key)? else {
            return Ok(false);
        };
        if !try_spend(budget_bytes, found.as_ref().map_or(0, |value| value.len())) {
            return Ok(false);
        }
        response.add(key, found.as_deref())?;
        if let Some(value) = &found {
            drop(cache);
            row_cache.try_insert(&row_key, hash, sequence, value);
            cache = row_cache.try_read();
        }
    }
    response.writer.finish();
    Ok(!response.has_key_expiring_by_horizon)
}

/// Keeps the RocksDB prefix of `row_key`, and replaces the rest with `key`.
fn replace_client_key<'k>(row_key: &'k mut Vec<u8>, key: &[u8]) -> &'k [u8] {
    row_key.truncate(PREFIX_BYTES);
    row_key.extend_from_slice(key);
    row_key
}

/// Subtracts `bytes` from the budget if they fit. Otherwise halves the budget and returns false, so
/// that smaller values can still be read but repeated failures exhaust it quickly.
fn try_spend(budget_bytes: &mut usize, bytes: usize) -> bool {
    let fits = bytes <= *budget_bytes;
    *budget_bytes = if fits {
        *budget_bytes - bytes
    } else {
        *budget_bytes / 2
    };
    fits
}

fn read_from_disk(
    snapshot: &ReadSnapshot,
    row_cache: &RowCache,
    request: &ReadRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<(), StoreError> {
    snapshot.check_read(request)?;
    let db = &snapshot.database().db;
    let options = snapshot.disk_options();
    let family = snapshot.database().default_family();
    let prefix = data_prefix(snapshot.descriptor().data_keyspace.id());
    let mut response = ReadResponse::new(snapshot, row_cache, request, out);
    // Where each large value was written in the response, so that a repeated key can copy it.
    let mut large_values: KeyedHashMap<&[u8], WrittenEntry> = KeyedHashMap::default();
    let mut fetched_bytes = 0;
    let mut keys = request.keys().peekable();
    while keys.peek().is_some() {
        if fetched_bytes > FETCH_BYTES_MAX {
            keys.by_ref().for_each(|key| match large_values.get(key) {
                Some(&written) => response.writer.push_duplicate(written),
                None => response.writer.push_unread(),
            });
            break;
        }
        let chunk: Vec<&[u8]> = keys.by_ref().take(MULTI_GET_KEYS).collect();
        let to_fetch = chunk.iter().filter(|key| !large_values.contains_key(*key));
        let row_keys: Vec<Vec<u8>> = to_fetch.map(|key| [&prefix[..], key].concat()).collect();
        let mut found = if let [key] = &row_keys[..] {
            vec![db.get_pinned_opt(key, options)]
        } else {
            db.batched_multi_get_cf_opt(family, &row_keys, /* sorted_input */ false, options)
        }
        .into_iter()
        .zip(&row_keys);
        let already_written: Vec<Option<WrittenEntry>> = chunk
            .iter()
            .map(|key| large_values.get(key).copied())
            .collect();
        for (key, already_written) in chunk.into_iter().zip(already_written) {
            if let Some(written) = already_written {
                response.writer.push_duplicate(written);
                continue;
            }
            let (stored, row_key) = found.next().expect("MultiGet returns one result per key");
            let stored = stored?;
            // Without values, the header in a large row's reference is enough.
            if request.no_values {
                response.add(key, stored.as_deref().map(|row| RowHead::of(row).bytes))?;
                continue;
            }
            let stored = snapshot.database().resolve(row_key, stored, options)?;
            let written = response.add(key, stored.as_deref())?;
            let bytes = stored.map_or(0, |stored| stored.len());
            fetched_bytes += bytes;
            if bytes >= LARGE_VALUE_BYTES {
                large_values.extend(written.map(|written| (key, written)));
            }
        }
    }
    response.writer.finish();
    Ok(())
}

/// Builds the `ReadResult` for one request.
struct ReadResponse<'o> {
    writer: ReadResultWriter<'o>,
    no_values: bool,
    clock: ExpiryClock,
    /// The clock at a `ReadCondition::log_time_horizon`.
    horizon: Option<ExpiryClock>,
    has_key_expiring_by_horizon: bool,
    snapshot: &'o ReadSnapshot,
    /// The row cache tracks writes to keys, so it issues the tokens of `absence_token`. `None` if
    /// the request does not want them.
    token_source: Option<&'o RowCache>,
}

impl<'o> ReadResponse<'o> {
    fn new(
        snapshot: &'o ReadSnapshot,
        row_cache: &'o RowCache,
        request: &ReadRequest<'_>,
        out: &'o mut Vec<u8>,
    ) -> ReadResponse<'o> {
        ReadResponse {
            writer: ReadResultWriter::new(out, snapshot.revision(), request.count()),
            no_values: request.no_values,
            clock: snapshot.applied().clock(),
            horizon: None,
            has_key_expiring_by_horizon: false,
            snapshot,
            token_source: request.wants_absence_tokens.then_some(row_cache),
        }
    }

    /// Returns a token for an absent key. If two reads return the same token,
    /// the client knows that the key stayed absent in between.
    fn absence_token(&self, key: &[u8]) -> Option<u64> {
        let descriptor = self.snapshot.descriptor();
        self.token_source?
            .absence_token(&row_key(descriptor, key), self.snapshot.sequence_number())
    }

    /// Adds the entry for the next key, given its row in RocksDB. Returns the written entry, or
    /// `None` if the key is absent or has expired.
    ///
    /// A request for absence tokens is one round of a double collect, and does not wait for locks.
    /// A locked key may already have a newer value in its transaction's coordinator. It is reported
    /// as absent and without a token, which matches no other round.
    fn add(&mut self, key: &[u8], row: Option<&[u8]>) -> Result<Option<WrittenEntry>, StoreError> {
        let snapshot = self.snapshot;
        if let Some(disk) = &snapshot.database().memory_disk {
            disk.check_row(&row_key(snapshot.descriptor(), key))?;
        }
        if self.token_source.is_some() && snapshot.descriptor().txn_locks.is_locked(key) {
            self.writer.push_absent(/* absence_token */ None);
            return Ok(None);
        }
        let row = snapshot.visible_row(key, row);
        let stored = row.map_or(Ok(None), |row| StoredValue::parse_if_live(row, self.clock))?;
        let Some(stored) = stored else {
            self.writer.push_absent(self.absence_token(key));
            return Ok(None);
        };
        self.has_key_expiring_by_horizon |= self
            .horizon
            .is_some_and(|horizon| horizon.has_passed(stored.expiry));
        let stored = stored.for_client(self.clock, self.no_values);
        Ok(Some(self.writer.push_present(stored)))
    }
}

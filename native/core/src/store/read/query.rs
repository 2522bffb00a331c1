//! Reads the elements of one collection from a read snapshot, by running a Redis command outside
//! the Raft log. A scan carries the command as its *query*, and so supplies routing, access control
//! and snapshots. `ts/client/collections` uses this for exports, restores and the console.

use std::collections::btree_map::{BTreeMap, Entry as MapEntry};
use std::ops::Range;

use eraft_redis::{
    Abort, Entry, Event, KeyAccess, RedisError, RedisResult, Reply, Request, ValueType,
};

use super::read_snapshot::ReadSnapshot;
use crate::bytes::list_items;
use crate::store::StoreError;
use crate::store::db::keys::{page_key, page_prefix};
use crate::store::db::value::StoredValue;

const WORDS_MAX: usize = 8;
/// Bounds the time and memory of one query.
const COST_MAX: usize = 16 * 1024 * 1024;
const PAGE_COST: usize = 128;
const REPLY_BYTES_MAX: usize = 3 * 1024 * 1024;
/// The Unix time that a query sees. XPENDING reports only how long an entry has been idle. With a
/// fixed time, the client can subtract that to get the exact time of the delivery.
/// `ts/client/collections/query.ts` has the same number.
const QUERY_TIME_MS: i64 = 1 << 48;

// The tags of a query's result.
const REPLY: u8 = 0;
const TOO_LARGE: u8 = 1;

const UNSUPPORTED: &str = "ERR a scan cannot run this command";

/// Runs `query` on the collection `stored`. Returns `| REPLY | cost u32 | RESP2 reply |`, or
/// `| TOO_LARGE | cost u32 |`.
pub(super) fn run_query(
    snapshot: &ReadSnapshot,
    key: &[u8],
    stored: StoredValue<'_>,
    query: &[u8],
) -> Result<Vec<u8>, StoreError> {
    let mut collection = SnapshotCollection {
        snapshot,
        key,
        stored,
        pages: BTreeMap::new(),
        cost: 0,
        error: None,
    };
    let words: Vec<&[u8]> = list_items(query).take(WORDS_MAX).collect();
    let mut request = Request {
        keys: &mut collection,
        received_at_ms: QUERY_TIME_MS,
        resp3: false,
        database: 0,
    };
    let result = match words.split_first() {
        Some((name, args))
            if eraft_redis::command_spec(name, args).is_some_and(|spec| spec.is_query) =>
        {
            eraft_redis::run(&mut request, name, args)
        }
        _ => Err(Abort::Failed(UNSUPPORTED)),
    };
    let reply = result.unwrap_or_else(|abort| match abort {
        Abort::Failed(message) => Reply::Error(message.into()),
        Abort::PageMissing => unreachable!("a snapshot has all pages of its collections"),
    });
    let cost = (collection.cost.min(COST_MAX) as u32).to_le_bytes();
    let mut encoded = [&[REPLY][..], &cost].concat();
    reply.encode(/* resp3 */ false, &mut encoded);
    if collection.cost > COST_MAX || encoded.len() > REPLY_BYTES_MAX {
        encoded = [&[TOO_LARGE][..], &cost].concat();
    }
    collection.error.map_or(Ok(encoded), Err)
}

/// SAFETY: a query reads only a key that its scan may read, because every key that the command
/// names stands for `key`.
struct SnapshotCollection<'s> {
    snapshot: &'s ReadSnapshot,
    key: &'s [u8],
    stored: StoredValue<'s>,
    pages: BTreeMap<u64, Vec<u8>>,
    cost: usize,
    error: Option<StoreError>,
}

fn read_page(snapshot: &ReadSnapshot, key: &[u8], number: u64) -> Result<Vec<u8>, StoreError> {
    let prefix = page_prefix(snapshot.descriptor().data_keyspace.id());
    let suffix = page_key(key, number);
    let row_key = [&prefix[..], &suffix].concat();
    let page = match snapshot.pending_rows_from(row_key.clone()).next() {
        Some((pending_key, row)) if *pending_key == row_key => row.clone(),
        _ => snapshot.get(&prefix, &suffix)?.map(|row| row.to_vec()),
    };
    Ok(page.unwrap_or_default())
}

fn unsupported<T>() -> RedisResult<T> {
    Err(RedisError::Abort(UNSUPPORTED))
}

impl KeyAccess for SnapshotCollection<'_> {
    fn get(&mut self, _: &[u8]) -> RedisResult<Option<Entry>> {
        self.charge(self.stored.bytes.len())?;
        Ok(Some(Entry {
            value_type: self.stored.value_type,
            value: self.stored.bytes.to_vec(),
            revision: self.stored.revision,
            expires: None,
        }))
    }

    fn page(&mut self, _: &[u8], number: u64) -> RedisResult<&[u8]> {
        if let MapEntry::Vacant(slot) = self.pages.entry(number) {
            let page = read_page(self.snapshot, self.key, number).map_err(|error| {
                self.error = Some(error);
                RedisError::Abort("ERR a page could not be read")
            })?;
            self.cost += slot.insert(page).len();
        }
        // As in `apply/redis.rs`, each access searches about half of the page.
        self.charge(PAGE_COST + self.pages[&number].len() / 2)?;
        Ok(&self.pages[&number])
    }

    fn charge(&mut self, cost: usize) -> RedisResult<()> {
        self.cost = self.cost.saturating_add(cost);
        match self.cost <= COST_MAX {
            true => Ok(()),
            false => Err(eraft_redis::BUDGET_EXCEEDED),
        }
    }

    // The commands with the flag `query` use none of the remaining methods.

    fn now(&self) -> u64 {
        0
    }

    fn next_time_us(&mut self) -> RedisResult<u64> {
        unsupported()
    }

    fn random_seed(&mut self) -> u64 {
        0
    }

    fn list(&mut self, _: &[u8]) -> RedisResult<Vec<Vec<u8>>> {
        unsupported()
    }

    fn put(&mut self, _: &[u8], _: &[u8], _: Option<u64>, _: Event) -> RedisResult<()> {
        unsupported()
    }

    fn put_collection(
        &mut self,
        _: &[u8],
        _: ValueType,
        _: &[u8],
        _: Option<u64>,
        _: Event,
    ) -> RedisResult<()> {
        unsupported()
    }

    fn put_page(&mut self, _: &[u8], _: u64, _: &[u8]) -> RedisResult<()> {
        unsupported()
    }

    fn splice_page(&mut self, _: &[u8], _: u64, _: Range<usize>, _: &[u8]) -> RedisResult<()> {
        unsupported()
    }

    fn delete(&mut self, _: &[u8], _: Event) -> RedisResult<()> {
        unsupported()
    }

    fn set_expiry(&mut self, _: &[u8], _: Option<u64>, _: Event) -> RedisResult<()> {
        unsupported()
    }

    fn publish(&mut self, _: &[u8], _: &[u8]) -> RedisResult<()> {
        unsupported()
    }
}

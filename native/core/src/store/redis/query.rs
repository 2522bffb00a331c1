//! Reads the elements of one collection from a read snapshot, by running a Redis command outside
//! the Raft log. A scan carries the command as its *query*, and so supplies routing, access control
//! and snapshots. `ts/redis/client` uses this for exports, restores and the console.

use eraft_redis::{Abort, Reply, Request};

use super::snapshot_keys::{Interruption, KeyScope, RowSource, SnapshotKeys};
use crate::bytes::list_items;
use crate::store::StoreError;
use crate::store::read::read_snapshot::ReadSnapshot;

/// The most words of a query, including the name of the command. Further words are ignored.
const WORDS_MAX: usize = 8;
/// Bounds the time and memory of one query.
const COST_MAX: usize = 64 * 1024 * 1024;
/// A result is one entry of a `ScanPage`, so it must stay below the size limit of a response.
const RESULT_BYTES_MAX: usize = 3 * 1024 * 1024;

// The tags of a query's result.
const REPLY: u8 = 0;
const TOO_LARGE: u8 = 1;

const UNSUPPORTED: &str = "ERR a scan cannot run this command";

/// Runs `query` on the collection at `key`. Returns `| REPLY | cost u32 | RESP2 reply |`, or
/// `| TOO_LARGE | cost u32 |`.
pub(in crate::store) fn run_query(
    snapshot: &ReadSnapshot,
    key: &[u8],
    query: &[u8],
) -> Result<Vec<u8>, StoreError> {
    // SAFETY: a query reads only a key that its scan may read.
    let mut collection =
        SnapshotKeys::new(snapshot, RowSource::Disk, KeyScope::Only(key), COST_MAX);
    let words: Vec<&[u8]> = list_items(query).take(WORDS_MAX).collect();
    let mut request = Request {
        keys: &mut collection,
        // No query that eraft sends depends on the time.
        received_at_ms: 0,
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
    if collection.cost > COST_MAX || encoded.len() > RESULT_BYTES_MAX {
        encoded = [&[TOO_LARGE][..], &cost].concat();
    }
    match collection.interruption {
        Some(Interruption::Failed(error)) => Err(error),
        _ => Ok(encoded),
    }
}

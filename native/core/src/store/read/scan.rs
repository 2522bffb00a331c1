//! Paged range scans of one shard (one Raft `group`), in ascending or descending order. A scan
//! either reads the current state for each page, or *pins* (keeps open) a `ReadSnapshot`, so that
//! all its pages show the same point in time. A `ReadSnapshot` is a RocksDB snapshot together with
//! the shard's metadata at that time.

use parking_lot::Mutex;
use rocksdb::ReadOptions;

use super::cross_shard_snapshots::CrossShardSnapshots;
use super::read_snapshot::ReadSnapshot;
use super::scan_snapshots::ScanSnapshots;
use crate::command::limits::{REPLY_BYTES_MAX, SCAN_PAGE_BYTES_MAX};
use crate::command::{ParsedScan, parse_scan};
use crate::store::StoreError;
use crate::store::apply::users::users_page;
use crate::store::db::keys::{PREFIX_BYTES, USERS_KEY, data_row_range_between};
use crate::store::db::value::StoredValue;
use crate::store::encode::{ScanPageHeader, ScanPageWriter};
use crate::store::shard::published::PublishedGroups;

/// The value of `ScanRequest.snapshot` that reads the current state without pinning it.
const UNPINNED: u64 = 0;
/// The value of `ScanRequest.snapshot` that pins a new read snapshot.
const PIN: u64 = 1;
/// The snapshot id of a scan that has no pinned snapshot.
const NO_ID: u64 = 0;
/// Makes `blocks_range` consider every lock, whenever it was taken.
const ANY_REVISION: u64 = u64::MAX;

/// Implements `Store::scan`.
pub(in crate::store) fn scan(
    published: &PublishedGroups,
    pinned: &Mutex<ScanSnapshots>,
    cross_shard: &CrossShardSnapshots,
    group: u32,
    request: &[u8],
    now_ms: u64,
    out: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let scan_request = parse_scan(request)?;
    let (snapshot, id) = match scan_request.snapshot {
        UNPINNED => {
            let snapshot = published.snapshot(group)?;
            (snapshot, NO_ID)
        }
        PIN => {
            let snapshot = published.snapshot(group)?;
            let id = pinned.lock().pin(snapshot.clone(), now_ms)?;
            (snapshot, id)
        }
        // Any other value is the id of an open snapshot: either a view of several shards that
        // the client opened separately, or the snapshot that this scan's first page pinned.
        id => match cross_shard.part_for_key(id, scan_request.first) {
            Some(snapshot) => (snapshot, id),
            None => (pinned.lock().get(id, group, now_ms)?, id),
        },
    };
    let page = read_page(&snapshot, &scan_request);
    let has_more = page.as_ref().is_ok_and(|(_, has_more)| *has_more);
    // Release the snapshot after its last page. Also release it if its first page failed,
    // because the client never learns the id. A view of several shards stays open, because
    // `release` does not know its id.
    if id != NO_ID && !has_more && (page.is_ok() || scan_request.snapshot == PIN) {
        pinned.lock().release(id);
    }
    let (page, has_more) = page?;
    page.finish(
        out,
        ScanPageHeader {
            revision: snapshot.revision(),
            has_more,
            snapshot_id: if has_more { id } else { NO_ID },
        },
    );
    Ok(())
}

/// Reads one page of the keys in `[first, end)`. `first` is the lower bound even in a reverse scan,
/// and an empty `end` is unbounded. Also returns whether more keys follow.
fn read_page(
    snapshot: &ReadSnapshot,
    scan_request: &ParsedScan<'_>,
) -> Result<(ScanPageWriter, bool), StoreError> {
    // A `system` scan reads cluster metadata instead of client keys. The user accounts are a
    // special case: they are stored in one separate row, so they always form a single page.
    if scan_request.system && scan_request.first == USERS_KEY {
        return Ok((users_page(snapshot, scan_request.keys_only)?, false));
    }
    // The descriptor holds the shard's key range, transaction locks and RocksDB key prefix.
    let descriptor = snapshot.descriptor();
    if scan_request.system != descriptor.key_range.system
        || !descriptor
            .key_range
            .covers(scan_request.first, scan_request.end)
    {
        return Err(StoreError::WrongShard);
    }
    let mut page = ScanPageWriter::default();
    if !scan_request.end.is_empty() && scan_request.first >= scan_request.end {
        return Ok((page, false));
    }
    // A cross-shard transaction may have committed a write that has not reached its locked key yet.
    // A scan that could miss such a write fails with `KeyLocked`.
    let txn_locks = &descriptor.txn_locks;
    let check_unlocked = |first: &[u8], end: &[u8]| {
        let is_blocked = match scan_request.snapshot {
            // Check only this page's keys, and only locks that could hide a write up to the
            // revision that the client must see.
            UNPINNED => txn_locks.blocks_range(first, end, scan_request.required_revision),
            // All pages must show one point in time, so any lock in the whole range blocks the
            // first page.
            PIN => txn_locks.blocks_range(scan_request.first, scan_request.end, ANY_REVISION),
            // A snapshot that is already open needs no further check.
            _ => false,
        };
        if is_blocked {
            Err(StoreError::KeyLocked)
        } else {
            Ok(())
        }
    };
    let page_bytes = scan_request
        .page_bytes
        .min(SCAN_PAGE_BYTES_MAX)
        .min(REPLY_BYTES_MAX);
    let keyspace = descriptor.data_keyspace.id();
    let range = data_row_range_between(keyspace, scan_request.first, scan_request.end);
    let mut entries = snapshot.rows(range, ReadOptions::default(), scan_request.reverse);
    while let Some((key, row)) = entries.item() {
        // Skip the keys that have expired by the time of the last applied log entry.
        if let Some(stored) = StoredValue::parse_if_live(row, snapshot.applied().clock())? {
            let key = &key[PREFIX_BYTES..];
            let value = if scan_request.keys_only {
                &[]
            } else {
                stored.bytes
            };
            // The first entry is always accepted, so that the scan makes progress.
            let fits =
                page.bytes_with_entry(key.len() + value.len()) <= page_bytes || page.count() == 0;
            if page.count() == scan_request.limit || !fits {
                // This page covers the part of the range that was scanned before `key`.
                match scan_request.reverse {
                    true => check_unlocked(key, scan_request.end)?,
                    false => check_unlocked(scan_request.first, key)?,
                }
                return Ok((page, true));
            }
            page.push(key, stored.revision, value);
        }
        entries.advance();
    }
    entries.status()?;
    check_unlocked(scan_request.first, scan_request.end)?;
    Ok((page, false))
}

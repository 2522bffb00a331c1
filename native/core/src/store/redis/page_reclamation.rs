//! Deletes the pages that Redis collections leave behind when they are deleted, overwritten or
//! expire. A page is *unreferenced* if its number is at least the `next_page` of its key's stored
//! header. The leader searches for such pages, and proposes commands that name them.
//!
//! SAFETY: reclamation never deletes a page of an existing collection.
//! Claim:   this holds for any command, however old the search that produced it.
//! Why:     the command compares each number with the header again when it is executed. A
//!          collection refers only to pages below its `next_page`.
//! Assumes: pages are written together with their header. A cross-shard transaction may write them
//!          earlier, but keeps the key locked meanwhile, and locked keys are skipped.
//! Tested:  test/sim/redis/collection-pages.test.ts

use crate::command::kind;
use crate::store::apply::outcome::{Executed, Outcome};
use crate::store::apply::staged_data::StagedData;
use crate::store::batch_writer::CommandBatchWriter;
use crate::store::db::keys::{
    PREFIX_BYTES, data_prefix, page_key, page_prefix, page_row_range_between, split_page_key,
};
use crate::store::db::large_rows::RowHead;
use crate::store::db::rows::uncached;
use crate::store::db::value::StoredValue;
use crate::store::txn::lock_table::TxnLocks;
use crate::store::{ReadSnapshot, StoreError};

/// The work of one search, in bytes read. It takes a few milliseconds.
const SEARCH_COST_MAX: usize = 4 * 1024 * 1024;
/// The fixed cost of reading a key's header, and of seeking past its pages.
const KEY_COST: usize = 4 * 1024;
/// The fixed cost of finding or deleting a page.
const PAGE_COST: usize = 512;
/// For each page that it finds, a search counts the key this many times. Deleting a page is charged
/// by the length of its key too, so a batch with long keys must name fewer pages.
const KEY_LENGTH_WEIGHT: usize = 8;

fn first_unreferenced_page(stored: Option<StoredValue<'_>>) -> u64 {
    let header = stored.filter(StoredValue::is_collection);
    header.map_or(0, |header| eraft_redis::next_page(header.bytes))
}

/// Deletes those of the pages in `numbers` that are unreferenced.
#[inline(never)]
pub(in crate::store) fn reclaim_pages(
    data: &mut StagedData<'_>,
    txn_locks: &TxnLocks,
    key: &[u8],
    numbers: &[[u8; 8]],
) -> Executed {
    data.budget.check()?;
    if txn_locks.is_locked(key) {
        return Ok(Outcome::Done);
    }
    data.budget
        .charge(numbers.len().saturating_mul(PAGE_COST + 2 * key.len()));
    let current = data.current_including_expired(key)?;
    let stored = current.stored(data.overlay);
    data.budget.charge(current.length(data.overlay));
    data.budget.check()?;
    let first = first_unreferenced_page(stored);
    let numbers = numbers.iter().copied().map(u64::from_le_bytes);
    for number in numbers.filter(|number| *number >= first) {
        let slot = data.pages.slot(data.keyspace, key, number);
        data.pages.replace(slot, &[]);
    }
    Ok(Outcome::Done)
}

/// Searches a part of the shard's pages, from `cursor` on. Reads from disk. Appends to `out`:
///
/// ```text
/// | bytes found u32 | cursor length u32 | next cursor | CommandBatch, unless nothing was found
/// ```
/// The cursor is empty at the start and at the end of the shard.
pub fn find_unreferenced_pages(
    snapshot: &ReadSnapshot,
    cursor: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let (descriptor, database) = (snapshot.descriptor(), snapshot.database());
    let (keyspace, range) = (descriptor.data_keyspace.id(), &descriptor.key_range);
    let row_key = |suffix: &[u8]| [&page_prefix(keyspace), suffix].concat();
    let (start, end) = page_row_range_between(keyspace, &range.start, &range.end);
    let mut options = snapshot.with_snapshot(uncached());
    options.set_iterate_upper_bound(end);
    let mut rows = database.db.raw_iterator_opt(options);
    rows.seek(start.max(row_key(cursor)));
    let mut batch = CommandBatchWriter::default();
    let (mut cost, mut found_bytes) = (0, 0);
    while cost + found_bytes < SEARCH_COST_MAX
        && let Some((row, page)) = rows.item()
    {
        let (key, number) = split_page_key(&row[PREFIX_BYTES..])
            .ok_or_else(|| StoreError::corrupted("a collection's page has a malformed key"))?;
        let header_key = [&data_prefix(keyspace), &key[..]].concat();
        let header = database.get(&header_key, snapshot.uncached_options())?;
        // A locked key is skipped, as if all of its pages were referenced.
        let first = match descriptor.txn_locks.is_locked(&key) {
            true => u64::MAX,
            false => {
                first_unreferenced_page(header.as_deref().map(StoredValue::parse).transpose()?)
            }
        };
        cost += KEY_COST + header.map_or(0, |header| header.len());
        let first_row = row_key(&page_key(&key, first));
        if number < first {
            cost += page.len();
            rows.seek(&first_row);
        }
        // Collect the remaining pages of this key, and at least one, so that the search advances.
        let mut numbers = Vec::new();
        while let Some((row, page)) = rows.item()
            && let Some((prefix, number)) = row.split_last_chunk()
            && first_row.starts_with(prefix)
            && (numbers.is_empty() || cost + found_bytes < SEARCH_COST_MAX)
        {
            numbers.extend(u64::from_be_bytes(*number).to_le_bytes());
            cost += PAGE_COST + KEY_LENGTH_WEIGHT * key.len();
            found_bytes += row.len() + RowHead::of(page).row_bytes();
            rows.next();
        }
        if !numbers.is_empty() {
            batch.push(kind::RECLAIM_PAGES, &key, &numbers);
        }
    }
    rows.status()?;
    let cursor = rows.key().map_or(&[][..], |row| &row[PREFIX_BYTES..]);
    out.extend((found_bytes as u32).to_le_bytes());
    out.extend((cursor.len() as u32).to_le_bytes());
    out.extend_from_slice(cursor);
    batch.finish(out);
    Ok(())
}

//! Tests how the pages of change logs are stored: in the blob files of their own column family,
//! which must stay consistent with the other rows and must not keep deleted pages. A *page*
//! here is a row with a fixed-size piece of a change log, not a page that a watcher receives.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use eraft_core::command::limits::CHANGE_LOG_RETENTION_MS;
use eraft_core::store::internals::CHANGE_LOG_FAMILY;
use eraft_core::store::{Deadlines, Store};

use crate::support::batches::{Batch, GROUP};
use crate::support::shards::{ShardedStore, StoreHelpers};
use crate::support::stores::incompressible_bytes;
use crate::support::time_and_watch::Watcher;
use crate::support::waiting::wait_until;

const MIB: u64 = 1 << 20;
const CHILD: u32 = 2;
const REPLICA_ID: u64 = 7;

/// Overwrites one key `count` times with 64 KiB, so that only the change log grows.
fn overwrite(shards: &mut ShardedStore, group: u32, count: u64) {
    let key = if group == GROUP { b"a" } else { b"z" };
    for seed in 0..count {
        let value = incompressible_bytes(seed, 64 << 10);
        shards.apply(group, Batch::new().put(key, &value));
    }
}

fn stored_page_count(store: &Store) -> usize {
    let family = store.raw_db().cf_handle(CHANGE_LOG_FAMILY).unwrap();
    store
        .raw_db()
        .iterator_cf(family, rocksdb::IteratorMode::Start)
        .count()
}

fn blob_files(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.extension() == Some("blob".as_ref()))
        .collect()
}

fn compact_pages(store: &Store) {
    store.adjust_compactions(/* now_ms */ 0);
    let family = store.raw_db().cf_handle(CHANGE_LOG_FAMILY).unwrap();
    store
        .raw_db()
        .compact_range_cf::<&[u8], &[u8]>(family, None, None);
}

#[test]
fn after_a_crash_the_pages_match_the_state_whatever_started_the_last_flush() {
    let mut shards = ShardedStore::new();
    shards.watch_from_now(GROUP);
    overwrite(&mut shards, GROUP, 2);
    shards.flush();
    overwrite(&mut shards, GROUP, 2);
    let before = shards.checksum_of(GROUP);
    shards.crash_and_replay();
    assert_eq!(shards.checksum_of(GROUP), before);

    // RocksDB flushes by itself before it compacts the default column family.
    let db = shards.store().raw_db();
    db.compact_range::<&[u8], &[u8]>(None, None);
    shards.crash_and_replay();
    let (applied_before, _checksum) = &before;
    assert_eq!(shards.store().flushed_index(GROUP), applied_before.index);
    assert_eq!(shards.checksum_of(GROUP), before);
}

#[test]
fn an_exported_state_includes_the_pages() {
    let mut shards = ShardedStore::new();
    let mut watcher = shards.watch_from_now(GROUP);
    overwrite(&mut shards, GROUP, 3);
    shards.flush();
    let copy = ShardedStore::merge(&[(GROUP, &shards)], Deadlines::Remaining);
    assert_eq!(watcher.next_changes(&copy).unwrap().len(), 3);
}

#[test]
fn the_pages_of_a_removed_group_are_deleted_even_after_a_crash() {
    for (removed, kept) in [(GROUP, CHILD), (CHILD, GROUP)] {
        for crashes in [false, true] {
            let mut shards = ShardedStore::new();
            shards.watch_from_now(GROUP);
            shards.split(GROUP, CHILD, b"m");
            overwrite(&mut shards, GROUP, 1);
            overwrite(&mut shards, CHILD, 1);
            let (pages, checksum) = (stored_page_count(shards.store()), shards.checksum_of(kept));
            shards.store().remove(removed, REPLICA_ID).unwrap();
            shards.logs.remove(&removed);
            if crashes {
                shards.crash_and_replay();
            }
            shards.delete_unowned_rows();
            assert_eq!(stored_page_count(shards.store()), pages / 2);
            assert_eq!(shards.checksum_of(kept), checksum);
        }
    }
}

#[test]
fn pages_are_found_as_orphans_when_their_keyspace_has_no_other_rows() {
    let mut shards = ShardedStore::new();
    let staged = shards.store().create_staged_state();
    // A page's key is this prefix (see src/store/db/keys.rs), followed by the page's number.
    const PAGE_KEY_PREFIX: &[u8] = b"\x02x";
    let page_key = [PAGE_KEY_PREFIX, &0u64.to_be_bytes()].concat();
    let page = (page_key, vec![0; 100]);
    shards.stage_rows(&staged, &[page]).unwrap();
    shards.flush();
    shards.crash_and_replay();
    assert_eq!(stored_page_count(shards.store()), 1);
    shards.delete_unowned_rows();
    assert_eq!(stored_page_count(shards.store()), 0);
}

#[test]
fn pages_are_written_once_and_their_files_are_deleted_when_recording_stops() {
    let dir = tempfile::tempdir().unwrap();
    let mut shards = ShardedStore::on_real_disk(dir.path());
    shards.watch_from_now(GROUP);
    for _ in 0..2 {
        overwrite(&mut shards, GROUP, 128);
        // The 8 MiB are in two memtables: that of the keys, and that of the pages.
        let flusher = &shards.store().flusher;
        assert!(flusher.unflushed_bytes() >= 16 * MIB);
        assert!(flusher.largest_memtable_bytes() < 16 * MIB);
        shards.flush();
    }
    let files = blob_files(dir.path());
    assert_eq!(files.len(), 2);
    compact_pages(shards.store());
    assert_eq!(blob_files(dir.path()), files);

    shards.advance_time(GROUP, CHANGE_LOG_RETENTION_MS);
    overwrite(&mut shards, GROUP, 1);
    shards.flush();
    wait_until(|| blob_files(dir.path()).is_empty());
}

#[test]
fn a_few_live_pages_do_not_keep_a_large_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut shards = ShardedStore::on_real_disk(dir.path());
    shards.watch_from_now(GROUP);
    shards.split(GROUP, CHILD, b"m");
    overwrite(&mut shards, GROUP, 128);
    overwrite(&mut shards, CHILD, 1);
    shards.store().remove(GROUP, REPLICA_ID).unwrap();
    assert!(shards.store().status().bytes > 8 * MIB);

    shards.delete_unowned_rows();
    wait_until(|| {
        shards.store().adjust_compactions(/* now_ms */ 0);
        shards.store().status().bytes < MIB && blob_files(dir.path()).len() == 1
    });
    let changes = Watcher::from_start(CHILD).next_changes(&shards);
    assert_eq!(changes.unwrap().len(), 1);

    // Without garbage, compactions leave the pages in place again.
    overwrite(&mut shards, CHILD, 1);
    shards.flush();
    let files = blob_files(dir.path());
    compact_pages(shards.store());
    assert_eq!(blob_files(dir.path()), files);
}

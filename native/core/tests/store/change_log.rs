//! A group's change log, the recent changes from which watches are served: its contents, its
//! retention, and that a gap is always reported. A *cursor* is a watcher's byte position in that
//! log.

use eraft_core::command::kind;
use eraft_core::command::limits::CHANGE_LOG_RETENTION_MS;
use eraft_core::generated::command::eraft::command::ChangeHeader;
use eraft_core::store::StoreError::HistoryLost;

use crate::support::batches::{Batch, GROUP};
use crate::support::shards::ShardedStore;
use crate::support::time_and_watch::Watcher;

// Page sizes in bytes, for `next_page`.
const MIB: u32 = 1 << 20;
/// A page holds the changes of at least one command, even if they exceed its size.
const ONE_COMMAND: u32 = 0;

/// Makes the group record its changes for the next `CHANGE_LOG_RETENTION_MS`, and returns a watcher
/// at the end of the change log.
fn watch(shards: &mut ShardedStore) -> Watcher {
    Watcher {
        // `retain_changes` turns the recording on for all keys, and returns the change log's end.
        // Every command must name a key of its group, and "a" is an arbitrary one.
        position: shards.retain_changes(GROUP, b"a"),
        ..Watcher::default()
    }
}

/// Counts the group's RocksDB rows. There is one per key, one per 4 KiB of the change log, and a
/// head row that holds the change log's bounds.
fn row_count(shards: &ShardedStore) -> usize {
    let mut count = 0;
    let mut count_row = |_: &[u8], _: &[u8]| {
        count += 1;
        false // Continues with the next row; `true` would pause the iteration.
    };
    // `export` opens an iterator over all rows of the group.
    shards
        .store()
        .export(GROUP)
        .unwrap()
        .visit_rows(&mut count_row)
        .unwrap();
    count
}

#[test]
fn the_change_log_reports_effects_and_never_splits_a_command_across_pages() {
    let mut shards = ShardedStore::new();
    shards.apply_one(GROUP, Batch::new().put(b"a", b"x"));
    assert_eq!(
        row_count(&shards),
        1,
        "a group without watchers stores no change log"
    );
    let mut watcher = watch(&mut shards);
    // `transact(2)` makes the next two commands a transaction. The first transaction is rolled
    // back, because the value of `a` is not a number. `TOUCH` sets a time to live, here 9 ms.
    let batch = Batch::new()
        .append(b"a", b"y")
        .transact(2)
        .put(b"undone", b"")
        .increment(b"a", 1);
    let batch = batch
        .transact(2)
        .increment(b"n", 2)
        .put(b"b", b"z")
        .key_command(kind::TOUCH, b"a", 9);
    // Deletes all keys from `b` upwards.
    shards.apply_one(
        GROUP,
        batch.delete_range(b"b", b"", /* no limit */ -1, /* from_end */ false),
    );
    // Moves the keys from `m` upwards to a new group, 2.
    shards.split(GROUP, /* child_id */ 2, b"m");
    shards.apply_one(/* group */ 2, Batch::new().put(b"z", b"1"));
    let pages = [0; 6].map(|_| {
        watcher
            .next_page(shards.store(), GROUP, ONE_COMMAND)
            .unwrap()
            .join(", ")
    });
    assert_eq!(
        pages,
        [
            "put a=xy",
            "put n=2, put b=z",
            "touch a=",
            "delete b=, delete n=",
            "split m=",
            ""
        ]
    );
    assert_eq!(
        Watcher::default()
            .next_page(shards.store(), /* group */ 2, ONE_COMMAND)
            .unwrap(),
        ["put z=1"]
    );
    // No change starts at this position.
    watcher.position = 1;
    assert_eq!(
        watcher.next_page(shards.store(), GROUP, ONE_COMMAND),
        Err(HistoryLost)
    );
}

#[test]
fn changes_to_listed_keys_are_interleaved_with_the_initial_listing() {
    let mut shards = ShardedStore::new();
    let put_both = |value| Batch::new().put(b"a", value).put(b"b", value);
    shards.apply_one(GROUP, put_both(b"1"));
    let mut watcher = Watcher {
        // Starts the initial listing of current values at the lowest possible key.
        next_unsent_key: vec![0],
        ..watch(&mut shards)
    };
    assert_eq!(
        watcher
            .next_page(shards.store(), GROUP, ONE_COMMAND)
            .unwrap(),
        ["put a=1"]
    );
    // The listing has sent `a`, so its new value arrives as a change. `b` arrives with the listing.
    shards.apply_one(GROUP, put_both(b"2"));
    assert_eq!(
        watcher.next_page(shards.store(), GROUP, MIB).unwrap(),
        ["put a=2", "put b=2"]
    );
    assert!(watcher.next_unsent_key.is_empty());
}

#[test]
fn a_cursor_stays_valid_until_a_change_is_not_recorded() {
    let mut shards = ShardedStore::new();
    let mut watcher = watch(&mut shards);
    shards.apply_one(GROUP, Batch::new().put(b"a", &[1; 10_000]));
    shards.advance_time(GROUP, CHANGE_LOG_RETENTION_MS);
    assert_eq!(
        watcher.next_page(shards.store(), GROUP, MIB).unwrap().len(),
        1
    );
    // The retention period is over, so this put is not recorded. That invalidates the cursor, and
    // leaves only the key's row and the head row.
    shards.apply_one(GROUP, Batch::new().put(b"a", b"not recorded"));
    assert_eq!(row_count(&shards), 2, "all change log pages are deleted");
    let mut later = watch(&mut shards);
    shards.apply_one(GROUP, Batch::new().put(b"a", b"2"));
    assert_eq!(
        watcher.next_page(shards.store(), GROUP, MIB),
        Err(HistoryLost)
    );
    assert_eq!(
        later.next_page(shards.store(), GROUP, MIB).unwrap(),
        ["put a=2"]
    );
}

#[test]
fn the_change_log_is_bounded_and_independent_of_apply_batches() {
    let mut shards = ShardedStore::new();
    let mut first = watch(&mut shards);
    shards.apply_one(GROUP, Batch::new().put(b"a", &[b'x'; 1_000_000]));
    shards.store().flush().unwrap();
    let appends = |count| (0..count).fold(Batch::new(), |batch, _| batch.append(b"a", b"y"));
    // Each append records the whole 1 MB value, so 140 appends overflow the 128 MiB change log.
    for _ in 0..14 {
        shards.apply_one(GROUP, appends(10));
    }
    assert_eq!(
        first.next_page(shards.store(), GROUP, MIB),
        Err(HistoryLost)
    );
    // 128 MiB in rows of 4 KiB, plus one partial row, the head row and the key.
    assert!(row_count(&shards) <= 32 * 1024 + 3);
    // A single apply batch (the entries written to RocksDB together) can overflow it too.
    let mut second = watch(&mut shards);
    shards.apply_one(GROUP, appends(10_000)); // This would be 10 GB of changes.
    assert_eq!(
        second.next_page(shards.store(), GROUP, MIB),
        Err(HistoryLost)
    );
    watch(&mut shards);
    shards.apply_one(GROUP, appends(1));
    // A store that applies the same Raft log all at once (`catch_up`) must reach the same state,
    // and so the same checksum (`digest`).
    let mut other = ShardedStore::new();
    other.logs = std::mem::take(&mut shards.logs);
    other.catch_up(GROUP);
    assert_eq!(other.store().digest(GROUP), shards.store().digest(GROUP));
}

#[test]
fn a_cursor_pointing_at_a_forged_change_header_is_rejected() {
    let mut shards = ShardedStore::new();
    let mut watcher = watch(&mut shards);
    // Skips the 24-byte header and the one-byte key of the next change, and so points at its value.
    watcher.position += 25;
    // A client stores a value that looks like a change header. The store must still reject the
    // cursor, because no real change starts there.
    let (kind_put, cause_write, key_length, value_length, revision) = (1, 0, 0, 30, 1);
    let ChangeHeader(forged_bytes) = ChangeHeader::new(
        kind_put,
        cause_write,
        key_length,
        value_length,
        revision,
        watcher.position,
    );
    shards.apply_one(
        GROUP,
        Batch::new().put(b"a", &forged_bytes).put(b"b", b"other"),
    );
    assert_eq!(
        watcher.next_page(shards.store(), GROUP, ONE_COMMAND),
        Err(HistoryLost)
    );
}

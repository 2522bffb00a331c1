//! Tests the contents and the retention of a Raft group's change log.
//!
//! Each new watch makes the group record its changes for the next `CHANGE_LOG_RETENTION_MS`.
//! Reading from a position that is too old or invalid fails with `HistoryLost`.

use eraft_core::command::limits::{CHANGE_LOG_BYTES_MAX, CHANGE_LOG_RETENTION_MS};
use eraft_core::generated::command::eraft::command::ChangeHeader;
use eraft_core::store::StoreError::HistoryLost;

use crate::support::batches::{Batch, GROUP, UNBOUNDED};
use crate::support::shards::{ShardedStore, StoreHelpers};
use crate::support::time_and_watch::Watcher;

/// The change log is stored in *rows* (RocksDB key-value pairs) of this size.
const BYTES_PER_ROW: usize = 4 << 10;

/// Counts the RocksDB rows of the change log. One row holds its first and last position, and the
/// others hold its contents. The group's remaining rows are its keys.
fn change_log_row_count(shards: &ShardedStore) -> usize {
    shards.rows_of(GROUP).len() - shards.keys(GROUP).len()
}

#[test]
fn a_group_without_watchers_stores_no_change_log() {
    let mut shards = ShardedStore::new();
    shards.apply(GROUP, Batch::new().put(b"a", b"x"));
    assert_eq!(change_log_row_count(&shards), 0);
}

#[test]
fn the_change_log_reports_effects_and_keeps_each_command_on_one_page() {
    const CHILD: u32 = 2;
    let mut shards = ShardedStore::new();
    shards.apply(GROUP, Batch::new().put(b"a", b"x"));
    let mut watcher = shards.watch_from_now(GROUP);
    let batch = Batch::new()
        .append_to_value(b"a", b"y")
        // This transaction is rolled back, because the value of "a" is not a number.
        .transaction(|t| t.put(b"undone", b"").increment(b"a", 1))
        .transaction(|t| t.increment(b"n", 2).put(b"b", b"z"))
        .set_ttl(b"a", /* ttl_ms */ 9)
        .delete_range(b"b", UNBOUNDED);
    shards.apply(GROUP, batch);
    shards.split(GROUP, CHILD, b"m"); // Moves the keys from "m" upwards to a new group.
    shards.apply(CHILD, Batch::new().put(b"z", b"1"));

    // The smallest page holds the changes of one command. A transaction is one command.
    let mut next_page = || watcher.next_smallest_page(&shards).unwrap();
    assert_eq!(next_page(), ["put a=xy"]);
    assert_eq!(next_page(), ["put n=2", "put b=z"]);
    assert_eq!(next_page(), ["set TTL of a"]);
    assert_eq!(next_page(), ["delete b", "delete n"]);
    assert_eq!(next_page(), ["split at m"]);
    assert!(next_page().is_empty());
    // The child of a watched group records its changes too.
    let child_page = Watcher::from_start(CHILD).next_smallest_page(&shards);
    assert_eq!(child_page.unwrap(), ["put z=1"]);
}

#[test]
fn changes_to_listed_keys_are_interleaved_with_the_initial_listing() {
    let mut shards = ShardedStore::new();
    shards.apply(GROUP, Batch::new().put(b"a", b"1").put(b"b", b"1"));
    // An *initial listing* sends the current value of each key, as a put. Its smallest page holds
    // one key.
    let mut watcher = shards.watch_from_now(GROUP).with_initial_listing();
    assert_eq!(watcher.next_smallest_page(&shards).unwrap(), ["put a=1"]);

    // The new value of "a" arrives as a change, and that of "b" with the rest of the listing.
    shards.apply(GROUP, Batch::new().put(b"a", b"2").put(b"b", b"2"));
    assert_eq!(
        watcher.next_changes(&shards).unwrap(),
        ["put a=2", "put b=2"]
    );
    assert!(!watcher.is_listing());
}

#[test]
fn a_position_stays_valid_until_a_change_is_not_recorded() {
    let mut shards = ShardedStore::new();
    let mut early = shards.watch_from_now(GROUP);
    // This change takes several rows.
    shards.apply(GROUP, Batch::new().put(b"a", &[1; 10_000]));
    shards.advance_time(GROUP, CHANGE_LOG_RETENTION_MS);
    assert_eq!(early.next_changes(&shards).unwrap().len(), 1);

    // The watch has run out, so this write is not recorded. The change log would now have a gap, so
    // the group discards its contents.
    shards.apply(GROUP, Batch::new().put(b"a", b"not recorded"));
    assert_eq!(
        change_log_row_count(&shards),
        1,
        "only the row with the positions remains"
    );

    let mut late = shards.watch_from_now(GROUP);
    shards.apply(GROUP, Batch::new().put(b"a", b"2"));
    assert_eq!(early.next_changes(&shards), Err(HistoryLost));
    assert_eq!(late.next_changes(&shards).unwrap(), ["put a=2"]);
}

#[test]
fn the_change_log_is_bounded_and_equal_on_all_replicas() {
    let mut shards = ShardedStore::new();
    let mut watcher = shards.watch_from_now(GROUP);
    shards.apply(GROUP, Batch::new().put(b"a", &[b'x'; 1_000_000]));
    // The change log must not depend on flushes. This store flushes, and `replica` below does not.
    shards.flush();
    // Each append records the whole 1 MB value.
    let megabytes_of_changes =
        |count| Batch::each(0..count, |batch, _| batch.append_to_value(b"a", b"y"));

    // 14 Raft log entries of 10 MB each exceed `CHANGE_LOG_BYTES_MAX`, which is 128 MiB.
    for _ in 0..14 {
        shards.apply(GROUP, megabytes_of_changes(10));
    }
    assert_eq!(watcher.next_changes(&shards), Err(HistoryLost));
    let (partial_row, positions_row) = (1, 1);
    let rows_max = CHANGE_LOG_BYTES_MAX / BYTES_PER_ROW + partial_row + positions_row;
    assert!(change_log_row_count(&shards) <= rows_max);

    // One small Raft log entry can cause 10 GB of changes, far more than the store could buffer.
    // The store drops them, and the watcher must learn that.
    let mut watcher = shards.watch_from_now(GROUP);
    shards.apply(GROUP, megabytes_of_changes(10_000));
    assert_eq!(watcher.next_changes(&shards), Err(HistoryLost));

    // Gives the change log some contents again, so that the checksums below cover them.
    shards.watch_from_now(GROUP);
    shards.apply(GROUP, megabytes_of_changes(1));
    // A replica that applies all records of the same Raft log at once reaches the same state.
    let mut replica = ShardedStore::new();
    let raft_logs = std::mem::take(&mut shards.logs);
    replica.logs = raft_logs;
    replica.apply_pending_records(GROUP);
    assert_eq!(replica.checksum_of(GROUP), shards.checksum_of(GROUP));
}

#[test]
fn a_position_inside_a_change_is_rejected() {
    let mut shards = ShardedStore::new();
    let mut watcher = shards.watch_from_now(GROUP);
    shards.apply(GROUP, Batch::new().put(b"a", b"x").put(b"b", b"y"));
    watcher.position = 1;
    assert_eq!(watcher.next_smallest_page(&shards), Err(HistoryLost));
}

/// A change is stored as a header, a key and a value. Here the value looks like a header. The store
/// is not misled, because it checks a position by walking there from the first change in the row.
#[test]
fn a_position_at_a_forged_change_header_is_rejected() {
    const KIND_PUT: u8 = 1;
    let mut shards = ShardedStore::new();
    let mut watcher = shards.watch_from_now(GROUP);
    let value_position = watcher.position + (size_of::<ChangeHeader>() + b"a".len()) as u64;
    let mut forged = ChangeHeader::default();
    forged.set_kind_and_flags(KIND_PUT);
    // The forged change ends exactly where the change log does.
    let second_change_bytes = size_of::<ChangeHeader>() + b"b".len() + b"other".len();
    forged.set_value_length(second_change_bytes as u32);
    forged.set_operand(1);
    // A real header states its own position.
    forged.set_position(value_position);
    let ChangeHeader(forged_bytes) = forged;
    shards.apply(
        GROUP,
        Batch::new().put(b"a", &forged_bytes).put(b"b", b"other"),
    );

    watcher.position = value_position;
    assert_eq!(watcher.next_smallest_page(&shards), Err(HistoryLost));
}

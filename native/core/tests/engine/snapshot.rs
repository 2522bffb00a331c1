//! Tests the snapshots that the storage engine streams from a pinned view of the store. Each has
//! the complete state of a Raft group at one log index.

use eraft_core::engine::ErrorCode;

use crate::support::batches::GROUP;
use crate::support::data_dirs::DataDir;
use crate::support::engines::{MIB, error_code};
use crate::support::install_fixtures::{empty_follower, leader, outdated_follower};
use crate::support::snapshot_files::parse_snapshot;
use crate::support::stores::incompressible_bytes;
use crate::support::test_engine::{TestEngine, key, put, value};

/// `apply_large_entries` cycles through this many keys.
const KEY_COUNT: u64 = 40;

/// Uses WAL segments of 1 MiB, so that the entries of `apply_large_entries` fit.
fn new_engine() -> TestEngine {
    DataDir::in_memory().with_large_wal_segments().open()
}

fn apply_small_entry(engine: &mut TestEngine) {
    let index = engine.last_log_index() + 1;
    engine.append_and_apply(put(key(index), value(index)));
}

/// Writes 100 KB per entry. A snapshot has parts of about 256 KiB.
fn apply_large_entries(engine: &mut TestEngine, count: u64) {
    for n in 0..count {
        engine.append_and_apply(put(
            key(n % KEY_COUNT),
            incompressible_bytes(/* seed */ n, 100_000),
        ));
    }
}

#[test]
fn a_snapshot_records_its_position_and_configuration() {
    let mut engine = new_engine();
    for _ in 0..3 {
        let entry_with_two_puts = [put("a", "1"), put("b", "2")];
        engine.append_and_apply(entry_with_two_puts);
    }
    // The snapshot will be at index 3, between these two Raft configurations.
    engine
        .save_conf(GROUP, /* index */ 2, b"current members")
        .unwrap();
    engine
        .save_conf(GROUP, /* index */ 9, b"future members")
        .unwrap();

    let header = engine.export_snapshot().header;

    assert_eq!((header.index, header.term), (3, 1));
    assert_eq!(header.conf, Some((2, b"current members".to_vec())));
    // The bootstrap id identifies the cluster, like etcd's initial cluster token.
    assert_eq!(Some(header.bootstrap_id), engine.dir.options.bootstrap_id);
    assert_eq!(header.group, GROUP);
    // Revisions number the commands, as in etcd, and there were six puts.
    assert_eq!((header.revision, header.next_revision), (6, 7));
}

#[test]
fn writes_applied_during_creation_are_not_in_the_snapshot() {
    let mut engine = new_engine();
    apply_large_entries(&mut engine, KEY_COUNT);
    let (state, expected) = (engine.state_hash(), engine.export_snapshot());

    let reader = engine.second_handle();
    let snapshot = reader
        .try_open_snapshot(GROUP)
        .unwrap()
        .read_to_end(&reader, || {
            // Changes keys that the snapshot must contain with their old values.
            engine.append_and_apply(
                put(key(KEY_COUNT - 2), "new").delete(key(KEY_COUNT - 1).as_bytes()),
            );
            engine.run_store_flush();
        });

    assert!(engine.applied_index() > KEY_COUNT + 5);
    // `assert_eq!` would print megabytes.
    assert!(
        parse_snapshot(&snapshot.file_bytes()).rows == parse_snapshot(&expected.file_bytes()).rows
    );
    let follower = empty_follower();
    follower.receive_and_install(&snapshot);
    assert_eq!(follower.state_hash(), state);
}

#[test]
fn term_and_timestamp_are_those_of_the_last_applied_entry_also_after_a_restart() {
    let mut engine = new_engine();
    apply_small_entry(&mut engine);
    engine.set_term_of_new_entries(5);
    apply_small_entry(&mut engine);
    engine.set_term_of_new_entries(6);
    engine.append_durably(put("not applied", "1"));
    let original = engine.export_snapshot().header;
    assert_eq!((original.index, original.term), (2, 5));

    let dir = engine.close_and_get_dir();
    // Another seed makes the engine generate other snapshot ids.
    let engine = dir.with_random_seed(4).open();

    let recreated = engine.export_snapshot().header;
    assert_eq!((recreated.index, recreated.term), (2, 5));
    assert_eq!(recreated.time, original.time);
    assert_ne!(recreated.id, original.id);
}

#[test]
fn a_snapshot_cannot_be_opened_before_the_first_entry() {
    assert_eq!(
        error_code(new_engine().try_open_snapshot(GROUP)),
        ErrorCode::BadRequest
    );
}

#[test]
fn the_estimated_size_includes_large_values() {
    let mut engine = new_engine();
    apply_large_entries(&mut engine, 10);
    engine.run_store_flush();
    let bytes = engine.export_snapshot().estimated_bytes;
    assert!((900_000..1_100_000).contains(&bytes), "{bytes}");
}

#[test]
fn an_open_snapshot_keeps_a_replaced_state_until_it_is_closed() {
    let engine = outdated_follower();
    let expected = engine.export_snapshot();
    let open = engine.try_open_snapshot(GROUP).unwrap();
    engine.receive_and_install(&leader().export_snapshot());
    assert!(engine.keyspace_count() > 1);

    let snapshot = open.read_to_end(&engine, || ());
    assert_eq!(
        parse_snapshot(&snapshot.file_bytes()).rows,
        parse_snapshot(&expected.file_bytes()).rows
    );
    engine.run_until_idle(); // Closes the stream.
    engine.run_maintenance();
    assert_eq!(engine.keyspace_count(), 1);
}

#[test]
fn apply_continues_while_a_background_thread_creates_a_snapshot() {
    // The 6 MB written below exceed the memtable, so RocksDB also flushes during the test.
    let dir = DataDir::in_memory()
        .with_large_wal_segments()
        .with_options(|options| options.memtable_bytes = MIB);
    let mut engine = dir.with_threads().open();
    for n in 1..=300 {
        let wal_write = engine.submit_entry(put(key(n), [n as u8; 20_000]));
        // Waits now and then, so that the queue of WAL writes does not overflow.
        if n % 10 == 0 {
            engine.wait_until_durable(wal_write);
            engine.apply_whole_log();
        }
    }

    let (state, reader) = (engine.state_hash(), engine.second_handle());
    let snapshot = reader
        .try_open_snapshot(GROUP)
        .unwrap()
        .read_to_end(&reader, || {
            engine.append_and_apply(put(key(300), value(engine.last_log_index())));
        });

    assert!(snapshot.parts.len() > 5);
    let follower = empty_follower();
    follower.receive_and_install(&snapshot);
    assert_eq!(follower.state_hash(), state);
}

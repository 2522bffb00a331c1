//! The storage engine creates Raft snapshots in the background. Each is a file with the complete
//! state of a Raft group (here always `GROUP`) at one log index, and is read in numbered *parts*.
//! A snapshot is *held* from `hold_snapshot` until `release_snapshot`. The engine deletes all but
//! the newest snapshot, unless they are held.
//!
//! Unless a test uses `with_threads`, the engine has no background threads. `step` then does one
//! unit of their queued work, such as one RocksDB write. `run_until_idle` does all of it, and so
//! do the methods that wait for something.

use eraft_core::engine::{EngineError, ErrorCode, SnapshotInfo};
use eraft_core::sys::{self, Fault, FileSystem, OpenMode};

use crate::support::batches::GROUP;
use crate::support::data_dirs::DataDir;
use crate::support::engine_requests::EMPTY_BODY;
use crate::support::engines::{MIB, error_code};
use crate::support::snapshot_files::{SnapshotContents, parse_snapshot, snapshot_file_name};
use crate::support::test_engine::ResultMode::DiscardResults;
use crate::support::test_engine::{TestEngine, incompressible_bytes, key, put, value};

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

/// Writes 100 KB per entry. A snapshot is written in parts of about 256 KiB, so creating one then
/// takes many steps.
fn apply_large_entries(engine: &mut TestEngine, count: u64) {
    for n in 0..count {
        engine.append_and_apply(put(
            key(n % KEY_COUNT),
            incompressible_bytes(100_000, /* seed */ n),
        ));
    }
}

fn read_first_data_part(
    engine: &TestEngine,
    snapshot: &SnapshotInfo,
) -> Result<Vec<u8>, EngineError> {
    // Parts are numbered from 0. Part 0 is the file header, so part 1 is the first with data.
    let part_number = 1;
    engine.request_and_wait(|request_id| {
        engine.read_snapshot_part(&snapshot.id, part_number, request_id)
    })
}

#[track_caller]
fn assert_only_file_is(engine: &TestEngine, snapshot: &SnapshotInfo) {
    assert_eq!(engine.dir.snapshot_files(), [snapshot_file_name(snapshot)]);
}

/// Verifies and parses the file of the latest snapshot, which must be the only file.
fn only_snapshot(engine: &TestEngine) -> SnapshotContents {
    let info = engine.latest_snapshot(GROUP).unwrap().unwrap();
    assert_only_file_is(engine, &info);
    parse_snapshot(
        &sys::read_file(&*engine.dir.file_system(), &engine.dir.snapshot_path(&info)).unwrap(),
    )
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

    // Creates a snapshot, and reads all of its parts.
    let snapshot = engine.export_snapshot();

    let info = &snapshot.info;
    assert_eq!((info.index, info.term), (3, 1));
    assert_eq!(info.conf, Some((2, b"current members".to_vec())));
    assert_eq!(info.bytes, snapshot.file_bytes().len() as u64);
    let header = only_snapshot(&engine).header;
    // The bootstrap id identifies the cluster, like etcd's initial cluster token.
    assert_eq!(Some(header.bootstrap_id), engine.dir.options.bootstrap_id);
    assert_eq!(header.group, GROUP);
    // Revisions number the commands, as in etcd, and there were six puts.
    assert_eq!((header.revision, info.next_revision), (6, 7));
    assert_eq!(
        engine.create_snapshot_and_wait(),
        *info,
        "an up-to-date snapshot is reused"
    );
}

#[test]
fn writes_applied_during_creation_are_not_in_the_snapshot() {
    // `idle` gets no concurrent writes, and provides the expected snapshot.
    let (mut busy, mut idle) = (new_engine(), new_engine());
    apply_large_entries(&mut busy, 60);
    apply_large_entries(&mut idle, 60);

    let creation = busy.start_snapshot_creation();
    let mut concurrent_writes = 0;
    // `creation` is a request id. The engine responds to it when the snapshot is complete.
    while !busy.has_response() {
        concurrent_writes += 1;
        assert!(concurrent_writes < 500, "the snapshot never completed");
        // Changes two keys that the snapshot must contain with their old values.
        busy.submit_entry(put(key(7), "new").delete(key(KEY_COUNT - 1).as_bytes()));
        // A few steps advance the writes and the snapshot, without finishing the snapshot at once.
        busy.run_steps(3);
        let durable_index = busy.durable_log(GROUP).unwrap().last_index;
        busy.start_apply_up_to(durable_index, DiscardResults); // No client needs a reply.
    }
    assert!(concurrent_writes >= 3, "{concurrent_writes}");
    assert_eq!(busy.await_response(creation), Ok(EMPTY_BODY));
    assert!(busy.applied_index() > 60);

    idle.create_snapshot_and_wait();
    let (actual, mut expected) = (only_snapshot(&busy), only_snapshot(&idle));
    assert_eq!(actual.header.index, 60);
    // Every snapshot has a random id.
    expected.header.id = actual.header.id;
    assert_eq!(actual.header, expected.header);
    // Rows are RocksDB's key-value pairs. `assert_eq!` would print megabytes of them.
    assert!(actual.rows == expected.rows);
}

#[test]
fn term_and_timestamp_are_those_of_the_last_applied_entry_also_after_a_restart() {
    let mut engine = new_engine();
    apply_small_entry(&mut engine);
    engine.set_term_of_new_entries(5);
    apply_small_entry(&mut engine);
    engine.set_term_of_new_entries(6);
    engine.append_durably(put("not applied", "1"));
    let original = engine.create_snapshot_and_wait();
    assert_eq!((original.index, original.term), (2, 5));

    let dir = engine.close_and_get_dir();
    dir.file_system()
        .remove(&dir.snapshot_path(&original))
        .unwrap();
    // Another seed makes the engine generate other snapshot ids.
    let engine = dir.with_random_seed(4).open();
    assert_eq!(engine.latest_snapshot(GROUP), Ok(None));

    let recreated = engine.create_snapshot_and_wait();
    assert_eq!((recreated.index, recreated.term), (2, 5));
    assert_eq!(recreated.time, original.time);
    assert_ne!(recreated.id, original.id);
}

fn apply_entry_and_create_snapshot(engine: &mut TestEngine) -> SnapshotInfo {
    apply_small_entry(engine);
    engine.create_snapshot_and_wait()
}

#[track_caller]
fn assert_replaced(engine: &TestEngine, old: &SnapshotInfo, new: &SnapshotInfo) {
    assert_only_file_is(engine, new);
    assert_eq!(
        error_code(read_first_data_part(engine, old)),
        ErrorCode::SnapshotLost
    );
    assert!(
        !engine.hold_snapshot(&old.id).unwrap(),
        "a deleted snapshot cannot be held"
    );
}

#[test]
fn a_new_snapshot_replaces_an_old_one_that_is_not_held() {
    let mut engine = new_engine();
    let first = apply_entry_and_create_snapshot(&mut engine);
    assert!(engine.hold_snapshot(&first.id).unwrap());
    let second = apply_entry_and_create_snapshot(&mut engine);
    assert_eq!(engine.dir.snapshot_files().len(), 2);
    assert!(read_first_data_part(&engine, &first).is_ok());

    engine.release_snapshot(&first.id).unwrap();
    engine.run_until_idle();
    assert_replaced(&engine, &first, &second);

    let third = apply_entry_and_create_snapshot(&mut engine);
    assert_replaced(&engine, &second, &third);
}

#[test]
fn a_creation_is_rejected_before_the_first_entry_and_while_another_is_running() {
    let mut engine = new_engine();
    assert_eq!(
        error_code(engine.await_response(engine.start_snapshot_creation())),
        ErrorCode::BadRequest
    );

    apply_large_entries(&mut engine, 20);
    let running = engine.start_snapshot_creation();
    engine.step().unwrap();
    let rejected = engine.start_snapshot_creation();
    engine.step().unwrap();
    // Only the second request has completed so far.
    assert_eq!(
        engine.take_request_outcomes(),
        [(rejected, Err(ErrorCode::Overloaded))]
    );
    assert_eq!(engine.await_response(running), Ok(EMPTY_BODY));
}

#[test]
fn a_failed_creation_leaves_only_the_older_snapshot() {
    let mut engine = new_engine();
    apply_large_entries(&mut engine, 20);
    let older = engine.create_snapshot_and_wait();
    apply_small_entry(&mut engine);

    let files = engine.dir.file_system();
    // Leaves 100 KB free for a snapshot of 2 MB.
    files.set_capacity(Some(files.used_bytes() + 100_000));
    assert_eq!(
        error_code(engine.await_response(engine.start_snapshot_creation())),
        ErrorCode::DiskFull
    );
    files.set_capacity(None);
    assert_only_file_is(&engine, &older);

    // Moves a fault through the file operations of a creation, up to an arbitrary bound. The first
    // five are all essential. A later fault may come too late to fail the creation.
    for operation in 1..12 {
        let creation = engine.start_snapshot_creation();
        engine
            .dir
            .fail_nth_file_operation_from_now(operation, Fault::Error);
        let outcome = engine.await_response(creation);
        assert!(!engine.has_failed());
        if outcome.is_ok() {
            assert!(
                operation > 5,
                "the creation ignored the failure of file operation {operation}"
            );
            break;
        }
        assert_only_file_is(&engine, &older);
    }
}

#[test]
fn startup_keeps_the_newest_snapshot_and_deletes_stale_files() {
    let mut engine = new_engine();
    let older = apply_entry_and_create_snapshot(&mut engine);
    // The hold keeps the older file on disk until the engine closes.
    engine.hold_snapshot(&older.id).unwrap();
    let newest = apply_entry_and_create_snapshot(&mut engine);
    let dir = engine.close_and_get_dir();

    let name_at_index = |index| {
        snapshot_file_name(&SnapshotInfo {
            index,
            ..newest.clone()
        })
    };
    // These names claim higher indexes than that of `newest`, but none is a complete snapshot.
    let empty_file = name_at_index(7);
    let partly_received = name_at_index(8) + ".part";
    let partly_created = name_at_index(9) + ".tmp";
    let unrelated = "notes.txt".to_owned();
    for name in [&empty_file, &partly_received, &partly_created, &unrelated] {
        dir.file_system()
            .open(&dir.join("snapshots").join(name), OpenMode::Create)
            .unwrap();
    }

    let engine = dir.open();
    assert_eq!(engine.latest_snapshot(GROUP), Ok(Some(newest.clone())));
    // A partly received file is kept, so that its transfer can resume.
    assert_eq!(
        dir.snapshot_files(),
        [snapshot_file_name(&newest), partly_received, unrelated]
    );
    // The file that was kept is readable, and is reused instead of creating another.
    assert_eq!(engine.export_snapshot().info, newest);
}

fn write_and_compact_several_wal_segments(engine: &mut TestEngine) {
    apply_large_entries(engine, 40);
    engine.run_store_flush();
    engine.run_log_compaction_up_to(engine.last_log_index());
}

/// A snapshot is useless to a follower once the log entries that follow it are gone.
#[test]
fn a_snapshot_older_than_the_compacted_log_is_deleted_once_released() {
    let mut engine = new_engine();
    let old = apply_entry_and_create_snapshot(&mut engine);
    engine.hold_snapshot(&old.id).unwrap();
    write_and_compact_several_wal_segments(&mut engine);
    assert!(engine.compacted_index(GROUP).unwrap() > old.index);
    assert_eq!(engine.latest_snapshot(GROUP), Ok(Some(old.clone())));

    engine.release_snapshot(&old.id).unwrap();
    // The engine looks for useless snapshots when it compacts the log.
    write_and_compact_several_wal_segments(&mut engine);
    assert_eq!(engine.latest_snapshot(GROUP), Ok(None));
    assert!(engine.dir.snapshot_files().is_empty());

    let up_to_date = engine.create_snapshot_and_wait();
    engine.run_log_compaction_up_to(up_to_date.index);
    assert_eq!(engine.latest_snapshot(GROUP), Ok(Some(up_to_date)));
}

#[test]
fn a_corrupted_snapshot_is_detected_on_read_and_discarded() {
    const OFFSET_IN_FIRST_DATA_PART: usize = 500;
    let mut engine = new_engine();
    engine.append_and_apply(put("a", incompressible_bytes(1000, /* seed */ 1)));
    let corrupted = engine.create_snapshot_and_wait();
    let path = engine.dir.snapshot_path(&corrupted);
    engine.dir.flip_bit(&path, OFFSET_IN_FIRST_DATA_PART);

    let error = read_first_data_part(&engine, &corrupted).unwrap_err();
    assert_eq!(error.code, ErrorCode::DataDamaged);
    assert!(error.message.contains(path.to_str().unwrap()), "{error}");
    assert_eq!(engine.latest_snapshot(GROUP), Ok(None));
    assert_ne!(engine.create_snapshot_and_wait().id, corrupted.id);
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

    let creation = engine.start_snapshot_creation();
    while !engine.has_response() {
        engine.append_and_apply(put(key(1), value(engine.last_log_index())));
    }

    engine.await_response(creation).unwrap();
    // More entries may have been applied before the background thread began the snapshot.
    assert!(only_snapshot(&engine).header.index >= 300);
    assert!(
        engine.latest_snapshot(GROUP).unwrap().unwrap().part_count > 5,
        "the snapshot must be large enough to overlap with the writes"
    );
}

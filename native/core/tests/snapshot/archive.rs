//! An *archive* is a snapshot file that preserves a replica's state for the operator. After any
//! failure, it is either complete or absent.

use eraft_core::engine::ErrorCode;
use eraft_core::sys::Fault;

use crate::support::data_dirs::DataDir;
use crate::support::disks::TestDisk;
use crate::support::engines::error_code;
use crate::support::snapshot_files::parse_snapshot;
use crate::support::snapshots::{Workload, try_await_response};
use crate::support::test_engine::TestEngine;

/// The state fills two chunks.
const WORKLOAD: Workload = Workload {
    entries: 8,
    value_bytes: 40_000,
};

fn engine_with_state() -> TestEngine {
    let mut engine = DataDir::in_memory().with_large_wal_segments().open();
    WORKLOAD.apply_to(&mut engine);
    engine
}

fn count_operations_of_archive() -> u64 {
    let engine = engine_with_state();
    engine
        .dir
        .count_file_operations(|| drop(engine.archive_and_wait()))
}

/// Panics if a file is incomplete or has a wrong checksum.
fn count_verified_archives(dir: &DataDir) -> usize {
    let names = dir.archive_files();
    for name in &names {
        assert!(name.ends_with(".snap"), "{name}");
        let file = dir.file_system().read_file(dir.join("diverged").join(name));
        assert_eq!(parse_snapshot(&file).header.index, WORKLOAD.entries);
    }
    names.len()
}

#[test]
fn an_archive_has_the_rows_of_a_snapshot_and_survives_a_restart() {
    let engine = engine_with_state();
    let expected = parse_snapshot(&engine.export_snapshot().file_bytes());
    let path = engine.archive_and_wait();

    let engine = engine.restart_after_power_loss(/* seed */ 1);
    assert!(parse_snapshot(&engine.dir.file_system().read_file(path)).rows == expected.rows);
}

#[test]
fn an_archive_is_atomic_under_a_power_loss_at_any_operation() {
    for operation in 1..=count_operations_of_archive() {
        let engine = engine_with_state();
        engine
            .dir
            .fail_nth_file_operation_from_now(operation, Fault::PowerLoss);
        let was_reported_complete = try_await_response(&engine, engine.start_archive()).is_ok();

        let engine = engine.restart_after_power_loss(/* seed */ operation);
        let count = count_verified_archives(&engine.dir);
        assert!(
            count == 1 || !was_reported_complete,
            "operation {operation}"
        );
    }
}

#[test]
fn a_failed_archive_leaves_no_partial_file_and_can_be_repeated() {
    for operation in 1..=count_operations_of_archive() {
        let engine = engine_with_state();
        engine
            .dir
            .fail_nth_file_operation_from_now(operation, Fault::Error);
        assert_eq!(
            error_code(engine.await_response(engine.start_archive())),
            ErrorCode::Io
        );
        count_verified_archives(&engine.dir);

        engine.archive_and_wait();
        assert_eq!(count_verified_archives(&engine.dir), 1);
    }
}

#[test]
fn an_archive_that_fills_the_disk_is_deleted() {
    let engine = engine_with_state();
    engine.dir.file_system().limit_free_bytes(100_000);
    assert_eq!(
        error_code(engine.await_response(engine.start_archive())),
        ErrorCode::DiskFull
    );
    assert!(engine.dir.archive_files().is_empty() && !engine.has_failed());
}

#[test]
fn an_archive_is_rejected_before_the_first_entry_and_while_another_is_running() {
    let empty = TestEngine::in_memory();
    assert_eq!(
        error_code(empty.await_response(empty.start_archive())),
        ErrorCode::BadRequest
    );

    let engine = engine_with_state();
    let (running, rejected) = (engine.start_archive(), engine.start_archive());
    engine.run_until_idle();
    assert_eq!(
        engine.take_request_outcomes(),
        [(rejected, Err(ErrorCode::Overloaded)), (running, Ok(()))]
    );
}

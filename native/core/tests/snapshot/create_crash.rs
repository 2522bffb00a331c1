//! Cuts the power at every file operation of creating a Raft snapshot. Either the previous snapshot
//! or the complete new one must remain.

use eraft_core::engine::SnapshotInfo;
use eraft_core::sys::Fault;

use crate::support::batches::GROUP;
use crate::support::disks::TestDisk;
use crate::support::snapshot_files::parse_snapshot;
use crate::support::snapshots::{Workload, try_await_response};
use crate::support::test_engine::TestEngine;

const OLD_SNAPSHOT_INDEX: u64 = 8;
const NEW_SNAPSHOT_INDEX: u64 = 9;

/// Returns a storage engine that has applied the log up to `NEW_SNAPSHOT_INDEX`, and the snapshot
/// that it created earlier.
fn engine_with_old_snapshot() -> (TestEngine, SnapshotInfo) {
    let workload = |entry_count| Workload {
        entries: entry_count,
        value_bytes: 200,
    };
    let mut engine = TestEngine::in_memory();
    workload(/* entry_count */ OLD_SNAPSHOT_INDEX).apply_to(&mut engine);
    // Flushes RocksDB before the old snapshot but not before the new one, so that the test covers
    // snapshots of both flushed and unflushed state.
    engine.run_store_flush();
    let old_snapshot = engine.create_snapshot_and_wait();
    workload(NEW_SNAPSHOT_INDEX - OLD_SNAPSHOT_INDEX).apply_to(&mut engine);
    (engine, old_snapshot)
}

#[test]
fn snapshot_creation_is_atomic_under_a_power_loss_at_any_operation() {
    let (fault_free, _) = engine_with_old_snapshot();
    let operation_count = fault_free.dir.file_system().count_operations(|| {
        fault_free.create_snapshot_and_wait();
    });

    for operation in 1..=operation_count {
        let (engine, old_snapshot) = engine_with_old_snapshot();
        // The disk stops working: this operation and all later ones fail.
        engine
            .dir
            .file_system()
            .fail_nth_next_operation(operation, Fault::PowerLoss);
        let request_id = engine.start_snapshot_creation();
        let was_reported_complete = try_await_response(&engine, request_id).is_ok();

        // The disk works again, but has lost some unsynced writes, which the seed selects.
        let engine = engine.restart_after_power_loss(/* seed */ operation);

        let latest = engine.latest_snapshot(GROUP).unwrap().unwrap();
        let context = format!("operation {operation}: {latest:?}");
        if was_reported_complete {
            assert_eq!(latest.index, NEW_SNAPSHOT_INDEX, "{context}");
        } else {
            assert!(
                latest.index == NEW_SNAPSHOT_INDEX || latest == old_snapshot,
                "{context}"
            );
        }
        assert_eq!(engine.dir.snapshot_files().len(), 1, "{context}");
        let file = engine
            .dir
            .file_system()
            .read_file(engine.dir.snapshot_path(&latest));
        // `parse_snapshot` panics if the file is incomplete or has a wrong checksum.
        assert_eq!(parse_snapshot(&file).header.index, latest.index);
    }
}

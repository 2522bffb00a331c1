//! Cuts the power at every file operation of creating a snapshot. Either the previous snapshot or
//! the complete new one must remain.

use std::path::Path;

use eraft_core::engine::{delete_memory_disk, memory_files};
use eraft_core::snapshot::verify;
use eraft_core::sys::{Fault, FileSystem};

use crate::support::batches::{GROUP, LogBuilder};
use crate::support::engines::*;
use crate::support::snapshots::*;

#[test]
fn snapshot_creation_is_atomic_under_a_power_loss_at_any_operation() {
    // Returns an engine with entries 1 to 9, and its snapshot at index 8.
    let open_with_snapshot = |name: &str| {
        let handle = open(memory_options(name)).unwrap();
        let mut log = LogBuilder::default();
        // Submits and applies entries. Each writes a value of `bytes` bytes under a numbered key.
        fill(
            &handle, &mut log, /* first key */ 1, /* entries */ 8, /* bytes */ 200,
        );
        handle.flush().unwrap();
        run_until_idle(&handle);
        let first_snapshot = create_snapshot(&handle);
        fill(
            &handle, &mut log, /* first key */ 9, /* entries */ 1, /* bytes */ 200,
        );
        (handle, first_snapshot)
    };
    // A run without faults finds the numbers of the file operations that create the second
    // snapshot.
    let counting_disk = disk_name("count");
    let (handle, _) = open_with_snapshot(&counting_disk);
    let operations_before = memory_files(&counting_disk).unwrap().operation_count();
    create_snapshot(&handle);
    let operations_after = memory_files(&counting_disk).unwrap().operation_count();
    for operation in operations_before + 1..=operations_after {
        let name = disk_name("made");
        let (handle, first_snapshot) = open_with_snapshot(&name);
        memory_files(&name)
            .unwrap()
            .fail_at(operation, Fault::PowerLoss);
        // Starts the creation in the background. The tag identifies its response.
        handle.create_snapshot(GROUP, /* tag */ 1).unwrap();
        let acknowledged = try_await_response(&handle, /* tag */ 1).is_ok();
        // The seed selects which unsynced writes are lost.
        handle.engine().crash(/* seed */ operation).unwrap();
        let handle =
            open(memory_options(&name)).unwrap_or_else(|e| panic!("operation {operation}: {e}"));
        let latest = handle
            .latest_snapshot(GROUP)
            .unwrap()
            .expect("at least the first snapshot");
        assert!(
            latest == first_snapshot || latest.index == 9,
            "operation {operation}: {latest:?}"
        );
        assert!(
            !acknowledged || latest.index == 9,
            "operation {operation}: an acknowledged snapshot was lost"
        );
        let fs = memory_files(&name).unwrap();
        let names = fs.list(Path::new("/data/snapshots")).unwrap();
        assert_eq!(names.len(), 1, "operation {operation}: {names:?}");
        // Checks the file's structure and checksums. The callback accepts every key-value pair.
        verify(
            &*fs,
            &Path::new("/data/snapshots").join(&names[0]),
            /* is_valid_row */ &mut |_| true,
        )
        .unwrap_or_else(|e| panic!("operation {operation}: {e}"));
        delete_memory_disk(&name);
    }
}

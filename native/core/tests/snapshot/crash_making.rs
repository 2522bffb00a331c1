//! Cuts the power at every file operation of creating a snapshot. Either the previous snapshot or
//! the complete new one must remain.

use std::path::Path;

use eraft_core::engine::{forget_memory, memory_files};
use eraft_core::snapshot::verify;
use eraft_core::sys::{Fault, FileSystem};

use crate::support::batches::{GROUP, Log};
use crate::support::engines::*;
use crate::support::snapshots::*;

#[test]
fn power_fails_at_every_operation_of_making() {
    let made = |name: &str| {
        let held = open(memory(name)).unwrap();
        let mut log = Log::default();
        fill(&held, &mut log, 1, 8, 200);
        held.flush().unwrap();
        settle(&held);
        let first = create(&held);
        fill(&held, &mut log, 9, 1, 200);
        (held, first)
    };
    let counted = disk_name("count");
    let (held, _) = made(&counted);
    let setup = memory_files(&counted).unwrap().operations();
    create(&held);
    let all = memory_files(&counted).unwrap().operations();
    for operation in setup + 1..=all {
        let name = disk_name("made");
        let (held, first) = made(&name);
        memory_files(&name)
            .unwrap()
            .fail_at(operation, Fault::PowerLoss);
        held.create_snapshot(GROUP, 1).unwrap();
        let told = try_answer(&held, 1).is_ok();
        held.engine().crash(operation).unwrap();
        let held = open(memory(&name)).unwrap_or_else(|e| panic!("operation {operation}: {e}"));
        let latest = held
            .latest_snapshot(GROUP)
            .unwrap()
            .expect("at least the first snapshot");
        assert!(
            latest == first || latest.index == 9,
            "operation {operation}: {latest:?}"
        );
        assert!(
            !told || latest.index == 9,
            "operation {operation}: an acknowledged snapshot was lost"
        );
        let fs = memory_files(&name).unwrap();
        let names = fs.list(Path::new("/data/snapshots")).unwrap();
        assert_eq!(names.len(), 1, "operation {operation}: {names:?}");
        verify(
            &*fs,
            &Path::new("/data/snapshots").join(&names[0]),
            &mut |_| true,
        )
        .unwrap_or_else(|e| panic!("operation {operation}: {e}"));
        forget_memory(&name);
    }
}

//! Restoring a backup into the data directory of a new cluster, and inspecting files without
//! changing them.
//!
//! `name` is always the name of an in-memory disk. A *digest* is a checksum of a Raft group's
//! state.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use eraft_core::engine::{
    Cause, EngineError, EngineHandle, ErrorCode, Options, crash_memory_disk, delete_memory_disk,
    inspect_files, memory_files, restore_data_dir,
};
use eraft_core::snapshot::Reader;
use eraft_core::store::Deadlines;
use eraft_core::sys::{self, Fault, FileSystem, OpenMode};

use crate::support::batches::{Batch, GROUP, LogBuilder};
use crate::support::engines::*;
use crate::support::snapshots::*;

/// The Raft configuration of a restored cluster. The engine treats it as opaque bytes.
const NEW_CONF: &[u8] = b"m";

/// Applies ten entries in term 3: nine puts, and the registration of a client session.
fn write_entries(handle: &EngineHandle) -> LogBuilder {
    let mut log = LogBuilder {
        term: 3,
        ..LogBuilder::default()
    };
    handle
        // Persists only the hard state, without entries.
        .submit(&[], hard_state(/* term */ 3, /* vote */ 1, /* commit */ 0))
        .unwrap();
    for n in 0..9 {
        submit(handle, &mut log, &[put(n, n)]).unwrap();
    }
    submit(handle, &mut log, &[Batch::register()]).unwrap();
    run_until_idle(handle);
    handle.apply(GROUP, 10, /* want_results */ false).unwrap();
    run_until_idle(handle);
    log
}

/// Returns a backup of the state that `write_entries` creates. A backup is a Raft snapshot file.
fn backup() -> Vec<u8> {
    let name = disk_name("backup");
    let handle = open(memory_options(&name)).unwrap();
    write_entries(&handle);
    let info = create_snapshot(&handle);
    // A snapshot is read in parts: its header, its chunks of rows, and its trailer.
    let bytes = read_parts(&handle, &info).concat();
    drop(handle);
    delete_memory_disk(&name);
    bytes
}

/// Returns every RocksDB key-value pair in a snapshot: user keys, client sessions and their saved
/// results.
fn snapshot_rows(bytes: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let name = disk_name("rows");
    let file = write_backup_file(&name, bytes);
    // `open_single` expects a file that holds the snapshot of exactly one group.
    let mut reader = Reader::open_single(&*memory_files(&name).unwrap(), &file).unwrap();
    let mut snapshot_rows = Vec::new();
    loop {
        // Reads the next part of the file. The callback accepts each of its rows as valid.
        let is_last_part = reader
            .verify_next(/* is_valid_row */ &mut |_| true)
            .unwrap();
        let part = reader.rows().flatten();
        snapshot_rows.extend(part.map(|(key, value)| (key.to_vec(), value.to_vec())));
        if is_last_part {
            delete_memory_disk(&name);
            return snapshot_rows;
        }
    }
}

fn restored_options(name: &str) -> Options {
    Options {
        // Nodes form a cluster only if they have the same bootstrap id.
        bootstrap_id: Some([8; 16]),
        node_id: 3,
        ..memory_options(name)
    }
}

/// Durably writes `bytes` as the backup file on the disk `name`, and returns its path.
fn write_backup_file(name: &str, bytes: &[u8]) -> PathBuf {
    let fs = memory_files(name).unwrap();
    fs.create_dir(Path::new("/backup")).unwrap();
    let path = PathBuf::from("/backup/file");
    let _ = fs.remove(&path); // The file may not exist.
    let file = fs.open(&path, OpenMode::Create).unwrap();
    sys::write_all_at(&*file, 0, &mut [IoSlice::new(bytes)]).unwrap();
    file.sync().unwrap();
    fs.sync_dir(Path::new("/backup")).unwrap();
    path
}

fn restore_with_deadlines(file: &Path, conf: Vec<u8>, options: Options) -> Result<(), EngineError> {
    restore_data_dir(file, conf, Deadlines::Absolute, options)
}

#[test]
fn a_restored_directory_has_a_new_identity_and_the_old_state() {
    let bytes = backup();
    let name = disk_name("restored");
    let file = write_backup_file(&name, &bytes);
    let new_conf = b"new members".to_vec();
    restore_with_deadlines(&file, new_conf, restored_options(&name)).unwrap();
    let handle = open(Options {
        // `entropy` seeds generated ids, and is new at each start.
        entropy: [5; 32],
        ..restored_options(&name)
    })
    .unwrap();
    let identity = handle.identity().unwrap();
    // `uninitialized` means that the node has never voted or acknowledged an entry.
    assert_eq!((identity.node_id, identity.uninitialized), (3, true));
    // The stored bootstrap id is derived from both the configured one and the backup, so that a
    // restored node cannot form a cluster with nodes that started empty.
    assert_ne!(
        identity.bootstrap_id, [8; 16],
        "the bootstrap id differs from that of an empty cluster with the same options"
    );
    let second_snapshot = create_snapshot(&handle);
    assert_eq!(
        snapshot_rows(&read_parts(&handle, &second_snapshot).concat()),
        snapshot_rows(&bytes)
    );
    // `recovered` returns each group's state as it was loaded by `open`.
    let group = handle.recovered()[0].clone();
    assert_eq!(
        (
            group.log.compacted_index,
            group.log.compacted_term,
            group.log.last_index
        ),
        (10, 3, 10)
    );
    assert_eq!(
        (
            group.log.hard_state.term,
            group.log.hard_state.vote,
            group.log.hard_state.commit
        ),
        (3, 0, 10)
    );
    assert_eq!(group.log.conf, Some((10, b"new members".to_vec())));
    assert_eq!(
        // The backup ends at revision 10, and a restore adds 2^32.
        (group.log.next_revision, group.applied.revision),
        ((1 << 32) + 11, (1 << 32) + 10),
        "revisions skip those that the old cluster may have used since the backup"
    );
    let mut log = LogBuilder {
        index: 10,
        term: 4,
        next_revision: group.log.next_revision,
        ..LogBuilder::default()
    };
    submit(&handle, &mut log, &[put(1, 77)]).unwrap();
    run_until_idle(&handle);
    handle.apply(GROUP, 11, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    // `put(1, 77)` has set key number 1 to "value-77".
    assert_eq!(value(&handle, 1), Some(b"value-77".to_vec()));
    // The restored cluster can create snapshots of its own.
    assert_eq!(create_snapshot(&handle).index, 11);
    close(handle);
    let foreign_cluster = Options {
        bootstrap_id: Some([9; 16]),
        ..restored_options(&name)
    };
    let Err(error) = open(foreign_cluster) else {
        panic!("the directory of another cluster was opened");
    };
    assert_error(&error, ErrorCode::DataMismatch, Cause::WrongCluster);
}

#[test]
fn a_corrupted_backup_a_used_directory_or_a_missing_bootstrap_id_is_rejected() {
    let bytes = backup();
    let name = disk_name("refused");
    let fs = memory_files(&name).unwrap();
    for offset in [0, 8, 60, bytes.len() / 2, bytes.len() - 1] {
        let mut bad = bytes.clone();
        bad[offset] ^= 0x20;
        let file = write_backup_file(&name, &bad);
        let error =
            restore_with_deadlines(&file, /* conf */ Vec::new(), restored_options(&name))
                .unwrap_err();
        assert_eq!(error.code, ErrorCode::DataDamaged, "byte {offset}");
        assert!(
            matches!(&error.cause, Some(Cause::SnapshotDamaged { file: damaged_file, .. }) if *damaged_file == file),
            "{error}"
        );
        assert!(
            fs.list(Path::new("/data")).is_err(),
            "the data directory was not created"
        );
    }
    let file = write_backup_file(&name, &bytes);
    let without_bootstrap_id = Options {
        bootstrap_id: None,
        ..restored_options(&name)
    };
    assert_eq!(
        restore_with_deadlines(&file, /* conf */ Vec::new(), without_bootstrap_id)
            .unwrap_err()
            .code,
        ErrorCode::Config
    );
    let handle = open(restored_options(&name)).unwrap();
    // A restore is also rejected while the directory is open, and afterwards because it has been
    // used.
    let code = |outcome: Result<(), eraft_core::engine::EngineError>| outcome.unwrap_err().code;
    assert_eq!(
        code(restore_with_deadlines(
            &file,
            /* members */ Vec::new(),
            restored_options(&name)
        )),
        ErrorCode::DataLocked
    );
    close(handle);
    assert_eq!(
        code(restore_with_deadlines(
            &file,
            /* members */ Vec::new(),
            restored_options(&name)
        )),
        ErrorCode::Config
    );
    assert_eq!(
        open(restored_options(&name))
            .unwrap()
            .applied(GROUP)
            .unwrap(),
        0
    );
}

/// Restores without faults. Returns the range of sequence numbers of the restore's disk operations,
/// and the resulting applied index and digest.
fn restore_without_faults(bytes: &[u8]) -> (RangeInclusive<u64>, (u64, String)) {
    let name = disk_name("count");
    let file = write_backup_file(&name, bytes);
    let start = memory_files(&name).unwrap().operation_count();
    restore_with_deadlines(&file, NEW_CONF.to_vec(), restored_options(&name)).unwrap();
    let end = memory_files(&name).unwrap().operation_count();
    let handle = open(restored_options(&name)).unwrap();
    let state = digest(&handle);
    drop(handle);
    delete_memory_disk(&name);
    (start + 1..=end, state)
}

/// A restore that hit a full disk needs no manual cleanup.
#[test]
fn a_failed_restore_can_be_retried_without_cleanup() {
    let bytes = backup();
    let (operations, state) = restore_without_faults(&bytes);
    let mut failed = 0;
    for operation in operations {
        let name = disk_name("again");
        let file = write_backup_file(&name, &bytes);
        let disk = memory_files(&name).unwrap();
        disk.fail_at(operation, Fault::Full);
        let restore = || restore_with_deadlines(&file, NEW_CONF.to_vec(), restored_options(&name));
        if let Err(error) = restore() {
            failed += 1;
            let retry = restore();
            // The retry may fail only if the first attempt had already restored everything. Then
            // the marker file "restoring" is gone, and the identity file exists.
            let exists = |path: &str| disk.id(Path::new(path)).is_ok(); // Like `stat`.
            let complete = !exists("/data/restoring") && exists("/data/identity");
            assert!(
                retry.is_ok() || complete,
                "operation {operation} ({error}): {retry:?}"
            );
        }
        let handle = open(restored_options(&name)).unwrap();
        assert_eq!(digest(&handle), state, "operation {operation}");
        drop(handle);
        delete_memory_disk(&name);
    }
    assert!(failed > 20, "{failed}");
}

#[test]
fn a_power_loss_during_a_restore_never_exposes_partial_state() {
    let bytes = backup();
    let (operations, state) = restore_without_faults(&bytes);
    let (mut empty, mut rejected, mut complete) = (0, 0, 0);
    for operation in operations {
        let name = disk_name("restoring");
        let file = write_backup_file(&name, &bytes);
        memory_files(&name)
            .unwrap()
            .fail_at(operation, Fault::PowerLoss);
        let outcome = restore_with_deadlines(&file, NEW_CONF.to_vec(), restored_options(&name));
        // Loses a random subset of the unsynced writes.
        crash_memory_disk(&name, /* seed */ operation).unwrap();
        let context = format!("operation {operation} ({outcome:?})");
        match open(restored_options(&name)) {
            Err(error) => {
                assert_eq!(
                    error.cause,
                    Some(Cause::RestoreInterrupted),
                    "{context}: {error}"
                );
                rejected += 1;
            }
            Ok(handle) if handle.applied(GROUP).unwrap() == 0 => {
                assert!(
                    handle.recovered().is_empty() && outcome.is_err(),
                    "{context}"
                );
                empty += 1;
            }
            Ok(handle) => {
                assert_eq!(digest(&handle), state, "{context}");
                assert_eq!(
                    handle.recovered()[0].log.conf,
                    Some((10, NEW_CONF.to_vec())),
                    "{context}"
                );
                complete += 1;
            }
        }
        delete_memory_disk(&name);
    }
    assert!(
        empty > 0 && rejected > 0 && complete > 0,
        "{empty}, {rejected}, {complete}"
    );
}

/// Returns the contents of every file under `dir`.
fn read_all_files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(read_all_files(&path));
        } else {
            let bytes = std::fs::read(&path).unwrap();
            found.insert(path, bytes);
        }
    }
    found
}

#[test]
fn inspect_reports_the_contents_without_changing_any_file() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let handle = open(options(&data, /* no in-memory disk */ None)).unwrap();
    let mut log = write_entries(&handle);
    // Persists "AB" as the Raft configuration that log entry 4 established.
    handle.save_conf(GROUP, /* index */ 4, b"AB").unwrap();
    run_until_idle(&handle);
    create_snapshot(&handle);
    handle.flush().unwrap();
    run_until_idle(&handle);
    submit(&handle, &mut log, &[put(1, 2)]).unwrap();
    run_until_idle(&handle);
    handle.engine().close(/* flush */ false);
    let before = read_all_files(dir.path());
    // The file name has the group, index and term in hexadecimal.
    let snapshot = data.join("snapshots/00000001-000000000000000a-0000000000000003.snap");
    let report = inspect_files(&snapshot).unwrap();
    for expected in [
        r#"{"kind":"snapshot","version":4,"#,
        r#""bootstrapId":"07070707070707070707070707070707","cluster":"","group":1,"index":10,"term":3,"time":1010,"revision":10,"nextRevision":11,"#,
        // "4142" is "AB" in hexadecimal.
        r#""confIndex":4,"conf":"4142","#,
        // Ten RocksDB rows in one block: nine keys and one session.
        r#""chunks":1,"rows":10,"#,
        r#""keys":9,"sessions":1,"#,
    ] {
        assert!(report.contains(expected), "{expected} in {report}");
    }
    let report = inspect_files(&data.join("log")).unwrap();
    let expected = r#""groups":[{"group":1,"term":3,"vote":1,"commit":0,"compactedIndex":0,"compactedTerm":0,"lastIndex":11,"lastTerm":3,"#;
    assert!(
        report.starts_with(r#"{"kind":"log","segments":"#) && report.contains(expected),
        "{report}"
    );
    let report = inspect_files(&data).unwrap();
    for expected in [
        r#"{"kind":"data","bootstrapId":"07070707070707070707070707070707","nodeId":1,"directoryId":""#,
        r#","log":{"kind":"log","#,
        r#""store":[{"group":1,"index":10,"term":3,"revision":10,"cluster":"","start":"","end":"","system":false,"keys":9,"sessions":1,"#,
        r#""snapshots":[{"kind":"snapshot","#,
    ] {
        assert!(report.contains(expected), "{expected} in {report}");
    }
    assert_eq!(read_all_files(dir.path()), before);
    let mut bad = before[&snapshot].clone();
    bad[300] ^= 1;
    std::fs::write(&snapshot, &bad).unwrap();
    for path in [&snapshot, &data] {
        assert_eq!(
            inspect_files(path).unwrap_err().code,
            ErrorCode::DataDamaged
        );
    }
    assert_eq!(
        inspect_files(dir.path()).unwrap_err().code,
        ErrorCode::Config
    );
    assert_eq!(
        inspect_files(&dir.path().join("no")).unwrap_err().code,
        ErrorCode::Io
    );
}

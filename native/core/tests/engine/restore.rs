//! Restoring a backup into the data directory of a new cluster, and inspecting files without
//! changing them.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use eraft_core::engine::{
    Attachment, Cause, ErrorCode, Options, crash_memory, forget_memory, inspect_files,
    memory_files, restore_folder,
};
use eraft_core::snapshot::Reader;
use eraft_core::sys::{self, Fault, FileSystem, Open};

use crate::support::batches::{Batch, GROUP, Log};
use crate::support::engines::*;
use crate::support::snapshots::*;

fn filled(held: &Attachment) -> Log {
    let mut log = Log {
        term: 3,
        ..Log::default()
    };
    held.submit(&[], hard_state(3, 1, 0)).unwrap();
    for n in 0..9 {
        submit(held, &mut log, &[put(n, n)]).unwrap();
    }
    submit(held, &mut log, &[Batch::register()]).unwrap();
    settle(held);
    held.apply(GROUP, 10, false).unwrap();
    settle(held);
    log
}

/// Returns a backup: the concatenated parts of a snapshot.
fn backup() -> Vec<u8> {
    let name = disk_name("backup");
    let held = open(memory(&name)).unwrap();
    filled(&held);
    let info = create(&held);
    let found = parts(&held, &info).concat();
    drop(held);
    forget_memory(&name);
    found
}

/// Returns every row of a snapshot: keys, sessions and their stored results.
fn rows(bytes: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let name = disk_name("rows");
    let file = put_file(&name, bytes);
    let mut reader = Reader::open(&*memory_files(&name).unwrap(), &file).unwrap();
    let mut rows = Vec::new();
    loop {
        let last = reader.check_next(&mut |_| true).unwrap();
        let part = reader.rows().flatten();
        rows.extend(part.map(|(key, value)| (key.to_vec(), value.to_vec())));
        if last {
            forget_memory(&name);
            return rows;
        }
    }
}

fn restored(name: &str) -> Options {
    Options {
        founders: Some([8; 16]),
        replica: 3,
        ..memory(name)
    }
}

fn put_file(name: &str, bytes: &[u8]) -> PathBuf {
    let fs = memory_files(name).unwrap();
    fs.create_dir(Path::new("/backup")).unwrap();
    let path = PathBuf::from("/backup/file");
    let _ = fs.remove(&path); // The file may not exist.
    let file = fs.open(&path, Open::Create).unwrap();
    sys::write_all_at(&*file, 0, &mut [IoSlice::new(bytes)]).unwrap();
    file.sync().unwrap();
    fs.sync_dir(Path::new("/backup")).unwrap();
    path
}

#[test]
fn a_restored_folder_is_a_new_replica_with_the_old_state() {
    let bytes = backup();
    let name = disk_name("restored");
    let file = put_file(&name, &bytes);
    restore_folder(&file, b"new members".to_vec(), restored(&name)).unwrap();
    let held = open(Options {
        entropy: [5; 32],
        ..restored(&name)
    })
    .unwrap();
    let identity = held.identity().unwrap();
    assert_eq!((identity.replica, identity.blank), (3, true));
    assert_ne!(
        identity.founders, [8; 16],
        "the bootstrap id differs from that of an empty cluster with the same options"
    );
    let again = create(&held);
    assert_eq!(rows(&parts(&held, &again).concat()), rows(&bytes));
    let group = held.recovered()[0].clone();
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
        (group.log.next_revision, group.applied.revision),
        ((1 << 32) + 11, (1 << 32) + 10),
        "revisions skip those that the old cluster may have used since the backup"
    );
    let mut log = Log {
        index: 10,
        term: 4,
        next_revision: group.log.next_revision,
        ..Log::default()
    };
    submit(&held, &mut log, &[put(1, 77)]).unwrap();
    settle(&held);
    held.apply(GROUP, 11, false).unwrap();
    settle(&held);
    assert_eq!(value(&held, 1), Some(b"value-77".to_vec()));
    // The restored cluster can create snapshots of its own.
    assert_eq!(create(&held).index, 11);
    close(held);
    let stranger = Options {
        founders: Some([9; 16]),
        ..restored(&name)
    };
    let Err(refusal) = open(stranger) else {
        panic!("the directory of another cluster was opened");
    };
    assert_error(&refusal, ErrorCode::DataMismatch, Cause::WrongCluster);
}

#[test]
fn a_damaged_file_a_folder_in_use_and_a_missing_cluster_change_nothing() {
    let bytes = backup();
    let name = disk_name("refused");
    let fs = memory_files(&name).unwrap();
    for at in [0, 8, 60, bytes.len() / 2, bytes.len() - 1] {
        let mut bad = bytes.clone();
        bad[at] ^= 0x20;
        let file = put_file(&name, &bad);
        let refusal = restore_folder(&file, Vec::new(), restored(&name)).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::DataDamaged, "byte {at}");
        assert!(
            matches!(&refusal.cause, Some(Cause::SnapshotDamaged { file: at, .. }) if *at == file),
            "{refusal}"
        );
        assert!(
            fs.list(Path::new("/data")).is_err(),
            "the data directory was not created"
        );
    }
    let file = put_file(&name, &bytes);
    let nobody = Options {
        founders: None,
        ..restored(&name)
    };
    assert_eq!(
        restore_folder(&file, Vec::new(), nobody).unwrap_err().code,
        ErrorCode::Config
    );
    let held = open(restored(&name)).unwrap();
    let code = |outcome: Result<(), eraft_core::engine::EngineError>| outcome.unwrap_err().code;
    assert_eq!(
        code(restore_folder(&file, Vec::new(), restored(&name))),
        ErrorCode::DataLocked
    );
    close(held);
    assert_eq!(
        code(restore_folder(&file, Vec::new(), restored(&name))),
        ErrorCode::Config
    );
    assert_eq!(open(restored(&name)).unwrap().applied(GROUP).unwrap(), 0);
}

/// Restores without faults. Returns the numbers of the disk operations that this took, and the
/// resulting digest.
fn undisturbed(bytes: &[u8]) -> (RangeInclusive<u64>, (u64, String)) {
    let name = disk_name("count");
    let file = put_file(&name, bytes);
    let start = memory_files(&name).unwrap().operations();
    restore_folder(&file, b"m".to_vec(), restored(&name)).unwrap();
    let end = memory_files(&name).unwrap().operations();
    let held = open(restored(&name)).unwrap();
    let state = digest(&held);
    drop(held);
    forget_memory(&name);
    (start + 1..=end, state)
}

/// A restore that hit a full disk needs no manual cleanup.
#[test]
fn a_restore_that_failed_is_repeated_as_it_was() {
    let bytes = backup();
    let (operations, state) = undisturbed(&bytes);
    let mut failed = 0;
    for operation in operations {
        let name = disk_name("again");
        let file = put_file(&name, &bytes);
        let disk = memory_files(&name).unwrap();
        disk.fail_at(operation, Fault::Full);
        let restore = || restore_folder(&file, b"m".to_vec(), restored(&name));
        if let Err(error) = restore() {
            failed += 1;
            let again = restore();
            // The retry may fail only if the first attempt had restored everything, and failed
            // while it synced the removal of the marker file or opened the directory.
            let complete = disk.id(Path::new("/data/restoring")).is_err();
            assert!(
                again.is_ok() || (complete && disk.id(Path::new("/data/identity")).is_ok()),
                "operation {operation} ({error}): {again:?}"
            );
        }
        let held = open(restored(&name)).unwrap();
        assert_eq!(digest(&held), state, "operation {operation}");
        drop(held);
        forget_memory(&name);
    }
    assert!(failed > 20, "{failed}");
}

#[test]
fn power_fails_at_every_operation_of_restoring() {
    let bytes = backup();
    let (operations, state) = undisturbed(&bytes);
    let (mut empty, mut refused, mut complete) = (0, 0, 0);
    for operation in operations {
        let name = disk_name("restoring");
        let file = put_file(&name, &bytes);
        memory_files(&name)
            .unwrap()
            .fail_at(operation, Fault::PowerLoss);
        let told = restore_folder(&file, b"m".to_vec(), restored(&name));
        crash_memory(&name, operation).unwrap();
        let what = format!("operation {operation} ({told:?})");
        match open(restored(&name)) {
            Err(error) => {
                assert_eq!(
                    error.cause,
                    Some(Cause::RestoreInterrupted),
                    "{what}: {error}"
                );
                refused += 1;
            }
            Ok(held) if held.applied(GROUP).unwrap() == 0 => {
                assert!(held.recovered().is_empty() && told.is_err(), "{what}");
                empty += 1;
            }
            Ok(held) => {
                assert_eq!(digest(&held), state, "{what}");
                assert_eq!(
                    held.recovered()[0].log.conf,
                    Some((10, b"m".to_vec())),
                    "{what}"
                );
                complete += 1;
            }
        }
        forget_memory(&name);
    }
    assert!(
        empty > 0 && refused > 0 && complete > 0,
        "{empty}, {refused}, {complete}"
    );
}

/// Returns the contents of every file under `dir`.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            let bytes = std::fs::read(&path).unwrap();
            found.insert(path, bytes);
        }
    }
    found
}

#[test]
fn inspecting_tells_what_is_there_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let held = open(options(&data, None)).unwrap();
    let mut log = filled(&held);
    held.save_conf(GROUP, 4, b"AB").unwrap();
    settle(&held);
    create(&held);
    held.flush().unwrap();
    settle(&held);
    submit(&held, &mut log, &[put(1, 2)]).unwrap();
    settle(&held);
    held.engine().close(false);
    let before = files(dir.path());
    let snapshot = data.join("snapshots/00000001-000000000000000a-0000000000000003.snap");
    let told = inspect_files(&snapshot).unwrap();
    for fact in [
        r#"{"kind":"snapshot","version":4,"#,
        r#""founders":"07070707070707070707070707070707","cluster":"","group":1,"index":10,"term":3,"time":1010,"revision":10,"nextRevision":11,"#,
        r#""confIndex":4,"conf":"4142","#,
        r#""chunks":1,"rows":10,"#,
        r#""keys":9,"sessions":1,"#,
    ] {
        assert!(told.contains(fact), "{fact} in {told}");
    }
    let told = inspect_files(&data.join("log")).unwrap();
    let fact = r#""groups":[{"group":1,"term":3,"vote":1,"commit":0,"compactedIndex":0,"compactedTerm":0,"lastIndex":11,"lastTerm":3,"#;
    assert!(
        told.starts_with(r#"{"kind":"log","segments":"#) && told.contains(fact),
        "{told}"
    );
    let told = inspect_files(&data).unwrap();
    for fact in [
        r#"{"kind":"data","founders":"07070707070707070707070707070707","replica":1,"uid":""#,
        r#","log":{"kind":"log","#,
        r#""store":[{"group":1,"index":10,"term":3,"revision":10,"cluster":"","start":"","end":"","system":false,"keys":9,"sessions":1,"#,
        r#""snapshots":[{"kind":"snapshot","#,
    ] {
        assert!(told.contains(fact), "{fact} in {told}");
    }
    assert_eq!(files(dir.path()), before);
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
